//! The tables of records and of documents.

use muster_sql::{Lock, Schema, Table};

pub const RECORDS: Schema = Schema {
    lock: Lock::Records,
    // `Must`.
    application_id: 0x4d75_7374,
    sqlite: &[
        include_str!("../schema/1.sql"),
        include_str!("../schema/2.sql"),
        include_str!("../schema/3.sql"),
        include_str!("../schema/4.sql"),
        include_str!("../schema/5.sql"),
    ],
    postgres: &[
        include_str!("../schema/postgres-1.sql"),
        include_str!("../schema/postgres-2.sql"),
        include_str!("../schema/postgres-3.sql"),
    ],
    is_migrated_on_request: true,
    tables: &[
        // Holders of leases in the original hold none in a copy.
        Table { name: "lease", columns: "cluster, generation" },
        Table { name: "cluster", columns: "name, revision, record" },
        Table { name: "node", columns: "cluster, name, revision, record" },
        Table { name: "intent", columns: "number, cluster, id, record" },
        Table { name: "event", columns: "cluster, number, event" },
        Table { name: "unconverted", columns: "name" },
    ],
};

pub const DOCUMENTS: Schema = Schema {
    lock: Lock::Documents,
    // `Musd`.
    application_id: 0x4d75_7364,
    sqlite: &[
        include_str!("../schema/documents-1.sql"),
        include_str!("../schema/documents-2.sql"),
        include_str!("../schema/documents-3.sql"),
    ],
    postgres: &[
        include_str!("../schema/postgres-documents-1.sql"),
        include_str!("../schema/documents-2.sql"),
        include_str!("../schema/documents-3.sql"),
    ],
    is_migrated_on_request: true,
    tables: &[
        Table { name: "document", columns: "name, revision, content" },
        Table { name: "counter", columns: "revision" },
    ],
};

/// The file of the documents in a state folder.
pub const DOCUMENTS_FILE: &str = "documents.db";
