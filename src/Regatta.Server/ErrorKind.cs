namespace Regatta.Server;

/// <summary>
/// Why a call failed. The general kinds match the gRPC status codes in name and number. Each specific kind refines a general one (see
/// <see cref="ServerError.GeneralKind"/>), for protocols or callers that need the distinction.
/// </summary>
/// <remarks>
/// Never rename or renumber a kind: clients receive the names, such as TABLE_NOT_FOUND, and nodes exchange the numbers. The summaries are
/// published in docs/reference/api-errors.md.
/// </remarks>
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

    /// <summary>
    /// The call had no effect and is safe to retry. Clients retry on this error, so never use it for a write that might have been applied.
    /// </summary>
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,

    /// <summary>This site does not accept the table's writes. Another site does, or will soon.</summary>
    NotLeaderSite = 100,

    /// <summary>The table does not exist at this site.</summary>
    TableNotFound = 101,

    /// <summary>The table's Raft group has no leader that answers.</summary>
    NoLeader = 102,

    /// <summary>The request has an empty key.</summary>
    KeyMissing = 103,

    /// <summary>A key, a value or a reply is too large, or a transaction reads too much.</summary>
    TooLarge = 104,

    /// <summary>The transaction exceeds limits.max-txn-operations.</summary>
    TooManyOperations = 105,

    /// <summary>Too little disk space is free.</summary>
    DiskFull = 106,

    /// <summary>There are too many calls at present.</summary>
    Overloaded = 107,

    /// <summary>A write was proposed, and its leader failed before the answer.</summary>
    ProposalLost = 108,

    /// <summary>The call needs a key that does not exist.</summary>
    KeyNotFound = 109,

    /// <summary>The table has not reached the revision.</summary>
    FutureRevision = 110,

    /// <summary>The revision is no longer in the changelog.</summary>
    Compacted = 111,

    /// <summary>The lease does not exist, or has ended.</summary>
    LeaseNotFound = 112,

    /// <summary>A lease with this id exists.</summary>
    LeaseExists = 113,

    /// <summary>The lease's time to live is too long.</summary>
    LeaseTtlTooLarge = 114,

    /// <summary>The caller's lease ended while it waited for a lock or an election.</summary>
    LeaseEndedInQueue = 115,

    /// <summary>The site has no node with this id.</summary>
    NodeNotFound = 116,

    /// <summary>The site has access rules, and the client has sent neither a certificate nor a token.</summary>
    IdentityMissing = 117,

    /// <summary>The client's token or certificate identifies nobody.</summary>
    IdentityRefused = 118,

    /// <summary>No rule gives the client a right that the call needs.</summary>
    RightMissing = 119,

    /// <summary>The user name or the password is wrong.</summary>
    WrongPassword = 120,

    /// <summary>The key is not in the state that a conditional request expects.</summary>
    ConditionFailed = 121,

    /// <summary>The write does not fit into the table's size quota.</summary>
    TableFull = 122,

    /// <summary>The table uses staged releases, so writes go to its draft.</summary>
    TableStaged = 123,

    /// <summary>The table does not use staged releases.</summary>
    TableNotStaged = 124,

    /// <summary>A draft is left from an earlier setup of staged releases.</summary>
    DraftExists = 125,

    /// <summary>The request exceeds limits.max-request-bytes.</summary>
    RequestTooLarge = 126,

    /// <summary>The token of the option tables.token is missing or wrong.</summary>
    TablesTokenRefused = 127,

    /// <summary>This port has no such service or method.</summary>
    UnknownMethod = 128,

    /// <summary>The changelog has no change of the key.</summary>
    NoHistory = 129,

    /// <summary>The key cannot be reverted, because it has a lease or had one.</summary>
    KeyLeased = 130,

    /// <summary>This node is cut off from other sites, but another node of its site is not.</summary>
    NodeCutOff = 131,

    /// <summary>The client has seen a forced promotion or another recovery that this node's leader site does not know of.</summary>
    UnknownHistory = 132,

    /// <summary>The session has seen the table in another deployment, and this table was not restored from a backup of that one.</summary>
    OtherDeployment = 133,

    /// <summary>The table is being restored or replaced, and accepts no writes or renewals until then.</summary>
    TableFrozen = 150,

    /// <summary>The table was restored or replaced, and a client of the former table can still hold the lock.</summary>
    LockReserved = 151,
}
