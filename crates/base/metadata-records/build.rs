//! Generates Rust code from `proto/klamm/metadata.proto` and `requests.proto`. Uses protox, so protoc is not needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../../proto";
    let files = ["klamm/metadata.proto", "klamm/requests.proto"];
    for file in files {
        println!("cargo:rerun-if-changed={root}/{file}");
    }
    let descriptors = protox::compile(files, [root])?;
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .bytes(".")
        .btree_map(".klamm.requests.LatencyReport")
        .boxed(".klamm.metadata.MirrorBucket.tier")
        .boxed(".klamm.requests.AlterMirrorRequest.change.create")
        .boxed(".klamm.requests.ManagePlanReply.plan")
        // Written by hand, without the keys.
        .skip_debug([".klamm.metadata.UserScramCredential"])
        .compile_fds(descriptors)?;
    Ok(())
}
