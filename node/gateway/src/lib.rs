//! The Redis gateway: connections, authentication, pipelines and transactions.
