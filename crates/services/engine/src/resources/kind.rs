//! Lists the kinds of resources besides nodes; see `docs/decisions/0104-resource-kinds.md`.

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// A kind of resource with its own planner. Its entries and conditions are labelled with `ResourceKind`s.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $name,)+
        }

        impl Kind {
            /// Kinds are planned in this order, and so are the orders of each stage carried out.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

kinds! {
    /// The networks that providers give their machines.
    Networks,
    /// Security groups, addresses and tags.
    Cloud,
    /// The rules in ufw and firewalld of existing hosts.
    HostFirewalls,
    Vpn,
    /// Boot services, and the disks and images of bare-metal machines.
    Boot,
    Volumes,
    Data,
    /// The settings of firewall and sshd that recipes make.
    Access,
    /// The filters for the ports of recipes that have no safe login.
    PortFilters,
    /// What has left the configuration of nodes.
    Configuration,
    /// What recipes and validators say about the changes of nodes.
    Checks,
    /// The repositories for backups of data. Restores are planned after all kinds, whose entries they change.
    Backups,
    Expiry,
    Hosts,
    /// The saved cluster file with its secrets, and the backups of the state.
    State,
    Certificates,
    Schedules,
    /// The targets in the section `notify`.
    Notifications,
    Ports,
    Workers,
    /// The access that `muster access end` has ended.
    People,
    /// Their update releases the cluster's lease, so only kinds that need none may follow.
    Services,
    /// The tunnels of a VPN that ends, which voters need until they have their new addresses.
    Tunnels,
}
