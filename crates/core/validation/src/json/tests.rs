//! Every schema that the registry accepts lets its valid payloads pass.

use klamm_serdes::{Meter, Schema, SchemaType, Stop};

use super::RECURSION_MAX;
use crate::{Contract, Effort, STACK_BYTES};

fn contract(schema: &str) -> Contract {
    Contract::new(Schema::parse(SchemaType::Json, schema, &[]).expect(schema), &[])
}

/// The error is `None` for an invalid payload.
fn verdict(contract: &Contract, payload: &str) -> Result<(), Option<Stop>> {
    let meter = Meter::new(&|| false);
    contract
        .validate(&[], payload.as_bytes(), &meter, Effort::Full)
        .map_err(|_| meter.stopped())
}

#[test]
fn lenient_schemas_are_enforced_as_far_as_possible() {
    for line in include_str!("cases.txt").lines().filter(|line| line.starts_with('{')) {
        let case = Vec::from_iter(line.split(" | "));
        let contract = contract(case[0]);
        let warnings = contract.omissions().concat();
        assert!(
            case.get(3).map_or(warnings.is_empty(), |part| warnings.contains(part)),
            "{line}: {warnings}"
        );
        assert_eq!(
            [case[1], case[2]].map(|payload| verdict(&contract, payload)),
            [Ok(()), Err(None)],
            "{line}"
        );
    }
}

#[test]
fn a_huge_part_does_not_turn_off_the_rest() {
    let huge = format!("{:?}", [0; 2000].repeat(26));
    let contract = contract(&format!(
        r#"{{"type": "array", "examples": {huge}, "items": {{"const": {huge}}}}}"#
    ));
    assert_eq!(contract.omissions().len(), 1);
    assert_eq!(
        ["[1]", "1"].map(|payload| verdict(&contract, payload)),
        [Ok(()), Err(None)]
    );
}

/// An unoptimised build has the largest frames, and even there half of the stack suffices.
#[test]
fn the_deepest_permitted_recursion_fits_the_stack() {
    const LINKS: usize = 63;
    let check = || {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let link = |at| {
                format!(
                    r##""{at}": {{"minItems": 0, "{keyword}": [{{"$ref": "#/$defs/{}"}}]}},"##,
                    at + 1
                )
            };
            let links: String = (0..LINKS).map(link).collect();
            let start = r##""$ref": "#/$defs/0""##;
            let contract = contract(&format!(
                r#"{{{start}, "$defs": {{{links} "{LINKS}": {{"type": "array", "items": {{{start}}}}}}}}}"#
            ));
            let nested =
                |depth, inner| verdict(&contract, &format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth)));
            let depth_max = RECURSION_MAX / (2 * LINKS + 2) - 1;
            assert_eq!(nested(depth_max, ""), Ok(()));
            assert_eq!(nested(depth_max, "1"), Err(None));
            assert_eq!(nested(depth_max + 1, ""), Err(Some(Stop::Limit)));
        }
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES / 2);
    thread.spawn(check).unwrap().join().unwrap();
}
