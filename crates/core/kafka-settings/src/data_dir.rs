//! Chooses the node's data directories from Kafka's `log.dirs` and `metadata.log.dir`.

use crate::{Context, Error, Translation};

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    if context.is_native("data_dir") {
        return Ok(());
    }
    let (all, origin) = log_dirs(context, out)?;
    let is_used = |directory: &str| context.files.exists(&format!("{directory}/identity.json"));
    let is_controller = out.get("roles") == Some("controller");
    // A reordered list must not make the node start with an empty directory.
    let first = all.iter().find(|directory| is_used(directory)).or(all.first());
    let mut chosen = first.map(|&directory| (directory, origin));
    if let Some(metadata) = context.properties.get("metadata.log.dir") {
        let usual = chosen.map_or(context.input.default_data_dir.as_str(), |(directory, _)| directory);
        let wanted = metadata.value.as_str();
        let is_listed = all.contains(&wanted);
        // A dedicated controller may have no other volume. A node that already has data stays with that data.
        let is_free_to_choose = !is_used(usual) && (is_controller || is_listed);
        if is_free_to_choose || (is_used(wanted) && (is_listed || !is_used(usual))) {
            chosen = Some((wanted, &metadata.name));
        } else if wanted != usual {
            out.warnings.push(format!(
                "{} is not used: this node keeps its metadata in {usual}",
                metadata.name
            ));
        }
    }
    let Some((directory, chosen_origin)) = chosen else {
        return Ok(());
    };
    out.set("data_dir", directory, chosen_origin);
    let others: Vec<&str> = all.into_iter().filter(|other| *other != directory).collect();
    if !others.is_empty() && !is_controller {
        out.set("more_data_dirs", others.join(","), origin);
    }
    Ok(())
}

/// The directories, and the origin of the list.
fn log_dirs<'a>(context: &Context<'a>, out: &mut Translation) -> Result<(Vec<&'a str>, &'a str), Error> {
    let Some(directories) = context.properties.get("log.dirs").or(context.properties.get("log.dir")) else {
        let is_mounted = context.is_bitnami() && context.files.exists("/bitnami/kafka");
        let default = is_mounted.then_some("/bitnami/kafka/data");
        return Ok((default.into_iter().collect(), "the default of Bitnami's image"));
    };
    let all: Vec<_> = directories.items().collect();
    if all.is_empty() {
        return Err(directories.invalid("expected a directory"));
    }
    if directories.value.contains(" #") {
        let warning = format!(
            "{} has a comment, which is part of the path, as in Kafka",
            directories.name
        );
        out.warnings.push(warning);
    }
    Ok((all, &directories.name))
}
