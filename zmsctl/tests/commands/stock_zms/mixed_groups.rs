//! Groups that SDK consumers share with other clients.
