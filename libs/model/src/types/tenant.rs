//! Which tenant a name belongs to. A tenant is a team whose names all begin with its own name and a dot.
//!
//! Invariant: the name alone decides, so whoever may use only the names `shop.*` cannot store anything as another tenant.

/// The label of a session that names the user who opened it. Nodes set it, and clients cannot.
pub const OWNER_LABEL: &str = "lockstep.dev/owner";

/// What the locks of `get_or_load` begin with. The name of their namespace follows.
pub const LOAD_LOCK_PREFIX: &str = "cache-load/";

/// The tenant of a queue or namespace: the part of its name before the first dot.
#[must_use]
pub fn of_name(name: &str) -> Option<&str> {
    let (tenant, _) = name.split_once('.')?;
    (!tenant.is_empty()).then_some(tenant)
}

/// The tenant of a lock. One that guards a load belongs to the tenant of its namespace.
#[must_use]
pub fn of_lock(name: &str) -> Option<&str> {
    of_name(name.strip_prefix(LOAD_LOCK_PREFIX).unwrap_or(name))
}

/// The tenant of a user named `TENANT.USER` or `system:serviceaccount:TENANT:USER`.
#[must_use]
pub fn of_user(name: &str) -> Option<&str> {
    match name.strip_prefix("system:serviceaccount:") {
        Some(account) => account.split_once(':').map(|(tenant, _)| tenant),
        None => of_name(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_ends_at_the_first_dot() {
        let names = ["shop.orders", "shop.a.fifo", "shop.", "shop", ".shop"];
        let shop = Some("shop");
        assert_eq!(names.map(of_name), [shop, shop, shop, None, None]);
        let users = ["shop.web", "system:serviceaccount:shop:a.b", "ops"];
        assert_eq!(users.map(of_user), [shop, shop, None]);
    }

    #[test]
    fn a_lock_of_a_load_has_the_tenant_of_its_namespace() {
        let locks = ["shop.a", "cache-load/shop.a/1f", "cache-load/shop/1f"];
        assert_eq!(locks.map(of_lock), [Some("shop"), Some("shop"), None]);
    }
}
