using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Routing;

/// <summary>Forwards writes to a leader site of one kind. Thread-safe.</summary>
internal interface IWriteForwarder
{
    UpstreamKind Kind { get; }

    /// <summary>Forwards a write, and waits until it has been replicated back to this node.</summary>
    /// <exception cref="ServerException">
    /// The write failed. If the error is <see cref="ErrorKind.NotLeaderSite"/>, the caller must route the write again.
    /// </exception>
    Task<WriteResult> ForwardAsync(ForwardedCall call, TableCommand command, CallDeadline deadline);
}
