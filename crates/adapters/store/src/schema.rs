//! The tables of records and of documents.

use muster_sql::{Lock, Schema, Table};

pub const RECORDS: Schema = Schema {
    lock: Lock::Records,
    // `Must`.
    application_id: 0x4d75_7374,
    sqlite: &[include_str!("../schema/1.sql"), include_str!("../schema/2.sql"), include_str!("../schema/3.sql")],
    postgres: &[include_str!("../schema/postgres-1.sql")],
    tables: &[
        Table { name: "lease", columns: "cluster, generation, holder" },
        Table { name: "cluster", columns: "name, revision, record" },
        Table { name: "node", columns: "cluster, name, revision, record" },
        Table { name: "intent", columns: "number, cluster, id, record" },
        Table { name: "event", columns: "cluster, number, event" },
    ],
};

pub const DOCUMENTS: Schema = Schema {
    lock: Lock::Documents,
    // `Musd`.
    application_id: 0x4d75_7364,
    sqlite: &[include_str!("../schema/documents-1.sql")],
    postgres: &[include_str!("../schema/postgres-documents-1.sql")],
    tables: &[
        Table { name: "document", columns: "name, revision, content" },
        Table { name: "counter", columns: "revision" },
    ],
};

/// The file of the documents in a state folder.
pub const DOCUMENTS_FILE: &str = "documents.db";
