//! The behaviour that the folder and the memory share, and how buckets are opened.

use bytes::Bytes;

use crate::{Bucket, Buckets, Cause, Counts, Operation, PAGE_OBJECTS, Settings, Url};

fn folder_bucket(folder: &tempfile::TempDir) -> (Buckets, Bucket) {
    let url = Url::of_folder(&folder.path().join("new/bucket")).unwrap();
    let buckets = Buckets::new(Some(&url), Settings::default()).unwrap();
    let bucket = buckets.own().unwrap().clone();
    (buckets, bucket)
}

async fn keys(bucket: &Bucket, folder: &str, after: Option<&str>) -> Vec<String> {
    let page = bucket.list_page(folder, after).await.unwrap();
    page.into_iter().map(|object| object.key).collect()
}

#[tokio::test]
async fn every_store_reads_lists_and_deletes_alike() {
    let folder = tempfile::tempdir().unwrap();
    for bucket in [Bucket::in_memory(), folder_bucket(&folder).1] {
        assert!(bucket.get("a/1", 10).await.unwrap_err().is_not_found());
        let all = ["a-b", "a/1", "a/x/2", "a/y", "ab/3"];
        for key in all {
            let parts = vec![Bytes::from("hel"), Bytes::new(), Bytes::from("lo")];
            bucket.put(key, parts).await.unwrap();
        }
        assert_eq!(bucket.get("a/1", 5).await.unwrap(), "hello");
        assert_eq!(bucket.get_range("a/1", 1..5).await.unwrap(), "ello");
        assert_eq!(bucket.get_pieces("a/1", vec![0..1, 1..4]).await.unwrap(), ["h", "ell"]);
        for (request, cause) in [
            (bucket.get("a/1", 4), Cause::TooLarge { limit: 4 }),
            (bucket.get_range("a/1", 1..6), Cause::Short),
            (bucket.get_range("a/1", 9..u64::MAX), Cause::Short),
            (bucket.get("a/x", 5), Cause::NotFound),
            (bucket.get("a/1/below", 5), Cause::NotFound),
            (bucket.get("a/../a/1", 5), Cause::BadKey),
            (bucket.get("/a/1", 5), Cause::BadKey),
            (bucket.get("", 5), Cause::BadKey),
        ] {
            assert_eq!(request.await.unwrap_err().cause, cause, "{bucket:?}");
        }
        assert_eq!(keys(&bucket, "", None).await, all);
        assert_eq!(keys(&bucket, "a/", Some("a/1")).await, ["a/x/2", "a/y"]);
        assert_eq!(keys(&bucket, "", Some("a/x/2")).await, ["a/y", "ab/3"]);
        assert_eq!(keys(&bucket, "none", None).await, [""; 0]);
        assert_eq!(bucket.list("a/x").await.unwrap()[0].size, 5);
        assert_eq!(bucket.list_folders("").await.unwrap(), ["a", "ab"]);

        let unwanted = ["a/x/2", "ab/3", "never/there"].map(str::to_owned);
        bucket.delete(unwanted.to_vec()).await.unwrap();
        assert_eq!(keys(&bucket, "", None).await, ["a-b", "a/1", "a/y"]);
        assert_eq!(bucket.list_folders("").await.unwrap(), ["a"]);
        let puts = Counts {
            requests: 5,
            errors: 0,
            bytes: 25,
        };
        assert_eq!((bucket.counts(Operation::Put), bucket.failure()), (puts, None));
    }
}

#[tokio::test]
async fn a_long_listing_has_pages() {
    let folder = tempfile::tempdir().unwrap();
    let (_, bucket) = folder_bucket(&folder);
    let root = bucket.url().folder().unwrap();
    std::fs::create_dir_all(root).unwrap();
    let all: Vec<String> = (0..=PAGE_OBJECTS).map(|number| format!("{number:04}")).collect();
    all.iter().for_each(|key| std::fs::write(root.join(key), "").unwrap());
    let first = keys(&bucket, "", None).await;
    let second = keys(&bucket, "", first.last().map(String::as_str)).await;
    assert_eq!((second.len(), [first, second].concat()), (1, all));
}

#[tokio::test]
async fn a_vanished_folder_is_an_outage_and_not_an_empty_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let (buckets, bucket) = folder_bucket(&folder);
    bucket.put("key", vec![Bytes::from("value")]).await.unwrap();
    let (root, away) = (bucket.url().folder().unwrap(), folder.path().join("away"));
    std::fs::rename(root, &away).unwrap();
    assert_eq!(bucket.get("key", 5).await.unwrap_err().cause, Cause::NoSuchBucket);
    assert_eq!(
        bucket.put("key", Vec::new()).await.unwrap_err().cause,
        Cause::NoSuchBucket
    );
    std::fs::rename(&away, root).unwrap();
    bucket.get("key", 5).await.unwrap();
    assert_eq!(bucket.failure().map(|error| error.operation), Some(Operation::Put));

    let mistyped = bucket.url().join("mistyped").unwrap();
    let listing = buckets.open(&mistyped, None).unwrap().list("");
    assert_eq!(listing.await.unwrap_err().cause, Cause::NoSuchBucket);
}

#[test]
fn a_properties_file_is_checked_and_never_quoted() {
    let folder = tempfile::tempdir().unwrap();
    let (path, url) = (folder.path().join("source.properties"), "s3://logs".parse().unwrap());
    let open = |text: &str| {
        std::fs::write(&path, text).unwrap();
        Buckets::default().open(&url, Some(&path))
    };
    let keys = "bucket.access.key.id=id\nbucket_secret_access_key=hunter2\n";
    open(&format!("{keys}bucket_endpoint=http://127.0.0.1:1")).unwrap();
    for (text, expected) in [
        ("hunter2:x:0:0", "is not one of the bucket_* settings"),
        ("\nbucket_credentials=hunter2", "line 2 of"),
        ("bucket_secret_access_key=hunter2", "bucket_access_key_id is missing"),
        (
            &format!("{keys}bucket_credentials=instance"),
            "is set, but bucket_credentials is instance",
        ),
        (
            &format!("{keys}bucket_endpoint=http://id:hunter2@127.0.0.1"),
            "without credentials",
        ),
        (&format!("{keys}bucket_endpoint=127.0.0.1:9000"), "https://HOST:PORT"),
        (
            &format!("{keys}bucket_ssl_ca_location={}", path.display()),
            "no PEM certificate",
        ),
    ] {
        let error = open(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    let error = Buckets::default().open(&url, Some(folder.path())).unwrap_err();
    assert!(error.to_string().contains("not a regular file"), "{error}");
}
