//! The changes that AlterClientQuotas has made.

use klamm_wire::AlterClientQuotasRequest;

use super::{Change, Changes, Exchange, short};

pub(super) fn change_quotas(exchange: &Exchange) -> Changes {
    let asked: AlterClientQuotasRequest<'_> = exchange.asked()?;
    if asked.validate_only {
        return Ok(Vec::new());
    }
    let answered = exchange.answered::<AlterClientQuotasRequest<'_>>()?;
    let changed = asked
        .entries
        .iter()
        .zip(&answered.entries)
        .filter_map(|(entry, result)| {
            // A valid entity has at most two parts.
            let parts = entry.entity.iter().take(2).map(|part| {
                let name = part.entity_name.unwrap_or("<default>");
                format!("{}={}", short(part.entity_type), short(name))
            });
            let details = entry.ops.iter().map(|op| {
                if op.remove {
                    format!("delete {}", short(op.key))
                } else {
                    format!("{}={}", short(op.key), op.value.0)
                }
            });
            let resource = format!("Quota:{}", parts.collect::<Vec<_>>().join(","));
            Change::new("change quotas", resource)
                .with(details)
                .after(result.error_code)
        });
    Ok(changed.collect())
}
