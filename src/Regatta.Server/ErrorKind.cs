namespace Regatta.Server;

/// <summary>
/// Why a call failed. The general kinds have the names and numbers of the canonical status codes. A specific kind is a case of a general
/// one (see <see cref="ServerError.General"/>) that a protocol or a caller must tell from the others. The numbers are sent between nodes.
/// </summary>
internal enum ErrorKind
{
    Cancelled = 1,

    /// <summary>A write may or may not have been applied.</summary>
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,

    /// <summary>The call had no effect and can be repeated. Never for a write that may have been applied: clients retry on it.</summary>
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,

    /// <summary>This site does not accept the table's writes. Another site does, or will soon.</summary>
    NotLeaderSite = 100,
    TableNotFound = 101,

    /// <summary>The table's Raft group has no leader that answers.</summary>
    NoLeader = 102,
    KeyMissing = 103,
    TooLarge = 104,
    TooManyOperations = 105,
    DiskFull = 106,
    Overloaded = 107,

    /// <summary>A write was proposed, and its leader failed before the answer.</summary>
    ProposalLost = 108,
    KeyNotFound = 109,
    FutureRevision = 110,
    Compacted = 111,
    LeaseNotFound = 112,
    LeaseExists = 113,
    LeaseTtlTooLarge = 114,

    /// <summary>The caller's lease ended while it waited for a lock or an election.</summary>
    LeaseEndedInQueue = 115,
    NodeNotFound = 116,

    /// <summary>The site has access rules, and the client has sent neither a certificate nor a token.</summary>
    IdentityMissing = 117,

    /// <summary>The client's token or certificate identifies nobody.</summary>
    IdentityRefused = 118,

    /// <summary>No rule gives the client a right that the call needs.</summary>
    RightMissing = 119,
    WrongPassword = 120,

    /// <summary>The key is not in the state that a conditional request expects.</summary>
    ConditionFailed = 121,

    /// <summary>The write does not fit into the table's size quota.</summary>
    TableFull = 122,
}
