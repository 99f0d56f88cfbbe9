using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Routing;

/// <summary>A client's call on its way to the leader site.</summary>
/// <param name="Client">The call at this site. Its session learns if the leader site has a newer table of that name.</param>
/// <param name="History">
/// The history that this site follows. A leader site with another one refuses the call before it has any effect.
/// </param>
/// <param name="Caller">Whom the leader site's rules judge. It may have rules that this site does not know yet.</param>
/// <param name="State">This site's state of the table; null: unknown, or the leader site need not compare it.</param>
internal sealed record ForwardedCall(Call Client, ByteString Table, Guid History, Caller Caller, FollowedState? State);

/// <summary>
/// At a follower site: forwards clients' calls to the leader site. A write is retried at another node only if it certainly had no effect;
/// other calls are retried until a node answers. Errors are <see cref="ServerException"/>s with the leader site's kind. Thread-safe.
/// </summary>
internal interface IForwarder
{
    Task<WriteResult> WriteAsync(ForwardedCall call, TableCommand command, CallDeadline deadline);

    /// <summary>A read with <see cref="ReadConsistency.Global"/>.</summary>
    Task<ReadResult> ReadAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline);

    /// <summary>As <see cref="ReadAsync"/>, for all pages.</summary>
    Task<ReadOrigin> IterateAsync(ForwardedCall call, Query.Paged query, long minRevision, Func<ReadResult, CancellationToken, Task> send);

    Task<LeaseResult> RenewLeaseAsync(ForwardedCall call, long id, CallDeadline deadline);

    Task<LeaseResult> GetLeaseAsync(ForwardedCall call, long id, bool withKeys, CallDeadline deadline);

    Task<LeaseList> ListLeasesAsync(ForwardedCall call, CallDeadline deadline);
}
