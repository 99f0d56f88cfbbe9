using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>Sends a snapshot call to a node of another site: the calls of <see cref="SnapshotCalls"/>.</summary>
/// <param name="call">The call, a number of <see cref="PeerMethod"/>.</param>
/// <returns>The other node's reply.</returns>
public delegate Task<ReadOnlyMemory<byte>> RemoteSiteCall(byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

/// <summary>
/// Adapts a <c>RemoteSiteCall</c> to <c>IPeer</c>, so that a snapshot is fetched from another site in the same way as from a node of this
/// site.
/// </summary>
internal sealed class RemoteSitePeer(RemoteSiteCall call) : IPeer
{
    public long NodeId => 0;

    public bool IsConnected => true;

    public object? Connection => this;

    public TimeSpan TimeSinceLastMessage => TimeSpan.Zero;

    public Task<ReadOnlyMemory<byte>> CallAsync(
        long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        call((byte)method, request, cancellationToken);
}
