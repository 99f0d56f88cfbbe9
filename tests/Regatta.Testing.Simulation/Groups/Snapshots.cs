using System.IO.Hashing;
using Regatta.Core;
using Regatta.Tables.Snapshots;
using Regatta.Testing.Tables;
using Regatta.Transport;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>
/// All snapshots of a simulation. States in memory are immutable, so a snapshot's only file holds just its number. It travels by the real
/// protocol, and can be part of a real backup.
/// </summary>
internal sealed class Snapshots
{
    private readonly List<MemoryState> _states = [];

    public MemoryState this[UInt128 number] => _states[(int)number];

    public ISnapshotFileSet FilesOf(MemoryState state) => Files(Add(state));

    public InstallCommand Stage(MemoryState state) =>
        new(state.Position.Incarnation, state.Position.Revision, state.Position.Chain, (UInt128)Add(state))
        {
            Epoch = state.Position.Epoch,
        };

    public async Task<MemoryState> FetchAsync(RemoteSnapshotRpc remote, long leastRevision, TimeProvider time, CancellationToken token)
    {
        SnapshotRpcClient calls = new(new RemoteSitePeer(remote), group: 0, new SnapshotFetchOptions(), time);
        SnapshotManifest manifest = (await calls.OpenAsync(new SnapshotOpenRequest(0, leastRevision), token)).Manifest
            ?? throw new SnapshotUnavailableException(SnapshotRefusal.Behind, $"The other node has not reached revision {leastRevision}.");
        ReadOnlyMemory<byte>? file = await calls.ReadAsync(manifest.Id, [new SnapshotChunk(0, 0, sizeof(int))], token).SingleAsync(token);
        return _states[BitConverter.ToInt32(file!.Value.Span)];
    }

    public async ValueTask<ReadOnlyMemory<byte>> ServeAsync(MemoryState state, byte call, ReadOnlyMemory<byte> request)
    {
        if ((PeerMethod)call == PeerMethod.SnapshotOpen && !SnapshotOpenRequest.Decode(request.Span).IsMetBy(state.Position))
            return new SnapshotOpenReply(SnapshotOpenStatus.Behind, null).Encode();
        SingleFile files = Files(
            (PeerMethod)call == PeerMethod.SnapshotRead
                ? BitConverter.ToInt32(SnapshotReadRequest.Decode(request.Span).SnapshotId.ToByteArray())
                : Add(state));
        return await new ExternalSnapshotServer(files.Manifest, files.ReadAsync).HandleAsync(call, request, CancellationToken.None);
    }

    private int Add(MemoryState state)
    {
        _states.Add(state);
        return _states.Count - 1;
    }

    private SingleFile Files(int number) => new(BitConverter.GetBytes(number), _states[number].Position);

    private sealed class SingleFile(byte[] content, AppliedState position) : ISnapshotFileSet
    {
        public SnapshotManifest Manifest { get; } = new(
            new Guid([.. content, .. new byte[12]]),
            position, position.Term, [new("state", content.Length, XxHash128.HashToUInt128(content))]);

        public Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken) =>
            Task.FromResult<ReadOnlyMemory<byte>>(content.AsMemory((int)offset, count));

        public ValueTask DisposeAsync() => ValueTask.CompletedTask;
    }
}
