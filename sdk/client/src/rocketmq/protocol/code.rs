//! Request and response codes.

pub(crate) mod request {
    pub(crate) const PULL: i32 = 11;
    pub(crate) const FIND_BY_KEY: i32 = 12;
    pub(crate) const GET_OFFSET: i32 = 14;
    pub(crate) const COMMIT: i32 = 15;
    pub(crate) const UPDATE_TOPIC: i32 = 17;
    pub(crate) const ALL_TOPICS: i32 = 21;
    pub(crate) const BROKER_CONFIG: i32 = 26;
    pub(crate) const RUNTIME_INFO: i32 = 28;
    pub(crate) const SEARCH_OFFSET: i32 = 29;
    pub(crate) const LOG_END: i32 = 30;
    pub(crate) const LOG_START: i32 = 31;
    pub(crate) const HEARTBEAT: i32 = 34;
    pub(crate) const UNREGISTER: i32 = 35;
    pub(crate) const MEMBER_IDS: i32 = 38;
    pub(crate) const LOCK: i32 = 41;
    pub(crate) const UNLOCK: i32 = 42;
    pub(crate) const ALL_OFFSETS: i32 = 43;
    pub(crate) const DELAY_OFFSETS: i32 = 45;
    pub(crate) const TIMER_COUNTS: i32 = 61;
    pub(crate) const PUT_VALUE: i32 = 100;
    pub(crate) const GET_VALUE: i32 = 101;
    pub(crate) const ROUTE: i32 = 105;
    pub(crate) const CLUSTER_INFO: i32 = 106;
    pub(crate) const CREATE_GROUP: i32 = 200;
    pub(crate) const ALL_GROUPS: i32 = 201;
    pub(crate) const TOPIC_STATISTICS: i32 = 202;
    pub(crate) const MEMBER_CONNECTIONS: i32 = 203;
    pub(crate) const DELETE_TOPIC: i32 = 215;
    pub(crate) const DELETE_ROUTE: i32 = 216;
    pub(crate) const SEND: i32 = 310;
    pub(crate) const SEND_BATCH: i32 = 320;
    pub(crate) const REPLICATION_STATUS: i32 = 907;

    /// Sent by a broker.
    pub(crate) const MEMBERS_CHANGED: i32 = 40;
    /// Sent by a broker.
    pub(crate) const RESET_OFFSETS: i32 = 220;
}

pub(crate) mod response {
    pub(crate) const SUCCESS: i32 = 0;
    pub(crate) const SYSTEM_ERROR: i32 = 1;
    pub(crate) const BUSY: i32 = 2;
    pub(crate) const NOT_SUPPORTED: i32 = 3;
    pub(crate) const FLUSH_TIMEOUT: i32 = 10;
    pub(crate) const NO_SLAVE: i32 = 11;
    pub(crate) const SLAVE_TIMEOUT: i32 = 12;
    pub(crate) const MESSAGE_ILLEGAL: i32 = 13;
    pub(crate) const UNAVAILABLE: i32 = 14;
    pub(crate) const NO_PERMISSION: i32 = 16;
    pub(crate) const NO_TOPIC: i32 = 17;
    pub(crate) const NO_NEW_MESSAGE: i32 = 19;
    pub(crate) const PULL_AGAIN: i32 = 20;
    pub(crate) const OFFSET_MOVED: i32 = 21;
    pub(crate) const NOT_FOUND: i32 = 22;
    pub(crate) const NO_GROUP: i32 = 26;
    pub(crate) const INVALID_PARAMETER: i32 = 29;
    pub(crate) const NO_MEMBER: i32 = 206;
}
