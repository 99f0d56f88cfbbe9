using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>Sends one of the snapshot RPCs of <see cref="SnapshotRpcClient"/> to a node of another site.</summary>
/// <param name="call">The RPC to send, as the numeric value of its <see cref="PeerMethod"/>.</param>
public delegate Task<ReadOnlyMemory<byte>> RemoteSnapshotRpc(byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

/// <summary>
/// Adapts a <c>RemoteSnapshotRpc</c> to <c>IPeer</c>, so that a snapshot is fetched from another site in the same way as from a node of
/// this site.
/// </summary>
internal sealed class RemoteSitePeer(RemoteSnapshotRpc call) : IPeer
{
    public long NodeId => 0;

    public bool IsConnected => true;

    public object? Connection => this;

    public TimeSpan TimeSinceLastMessage => TimeSpan.Zero;

    public Task<ReadOnlyMemory<byte>> CallAsync(
        long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        call((byte)method, request, cancellationToken);
}
