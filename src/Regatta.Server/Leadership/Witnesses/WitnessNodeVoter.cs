using System.Text;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Peers;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>Casts this node's vote as a witness, following the rules in <see cref="VoterState"/>. Thread-safe.</summary>
/// <remarks>
/// A vote can include a promise to refuse older epochs, which is synced to disk before the reply. The same file stores the voter's id. A
/// node that loses the file therefore gets a new id, and existing witness sets no longer count its vote.
/// </remarks>
internal sealed class WitnessNodeVoter(
    NodeDirectory directory, SiteLeadership leadership, WitnessLease lease, SiteNodeRegistry registry, PeerRpcClient rpc,
    SharedAddressForwarder forwarder, TimeProvider time)
{
    private readonly Lock _gate = new();
    private readonly long _startedAt = time.GetTimestamp();
    private VoterRecord? _persistedRecord = Read(directory.WitnessVotePath);
    private VoterState? _state;

    /// <summary>The timestamp of the voter's start, the content of its file if it has one, and its state if it has voted since.</summary>
    public (long StartedAt, VoterRecord? Record, VoterState? State) Snapshot
    {
        get
        {
            lock (_gate)
                return (_startedAt, _persistedRecord, _state);
        }
    }

    /// <summary>Returns the vote of the node of this site that the request is for.</summary>
    /// <inheritdoc cref="Vote"/>
    public async Task<VoteResponse> HandleAsync(VoteRequest request, CancellationToken cancellationToken)
    {
        if (forwarder.IsForPeer(request.NodeId))
            return (await forwarder.ForwardAsync(request.NodeId, new() { Vote = request }, cancellationToken)).Vote;
        return Vote(request);
    }

    /// <summary>Grants or refuses a request for this node's vote as a witness.</summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    /// <exception cref="ServerException">The vote could not be written to disk.</exception>
    public VoteResponse Vote(VoteRequest request)
    {
        if (request is { Set: null } or { Kind: VoteRequest.Types.Kind.Promise, Epoch: null }
            || (CommandProtoMapper.FromProto(request.Epoch) is { Number: > 0 } epoch && !SiteState.IsAnnounceable(epoch)))
            throw new InvalidDataException("the request lacks the set of witnesses, or a valid epoch");
        VoteResponse response = new()
        {
            Node = registry.Self,
            SiteNodes = { rpc.NodeIds.Select(static id => (ulong)id) },
            CatalogueVersion = lease.StoredWitnesses.Set.Version,
        };
        lock (_gate)
        {
            _state ??= LoadState();
            (VoterState next, string? refusal) = _state.Step(request, leadership.LatestEpoch, time.GetElapsedTime(_startedAt));
            response.Voter = Store(next);
            response.Refusal = refusal ?? "";
            _state = next;
            return response;
        }
    }

    private VoterState LoadState()
    {
        if (_persistedRecord is null)
            return new VoterState(PromisedEpoch: default, new WitnessSet());
        return new VoterState(CommandProtoMapper.FromProto(_persistedRecord.Promised), _persistedRecord.Set).Restart();
    }

    private static VoterRecord? Read(string path)
    {
        const string Remedy = "Delete the file; the leader site then admits this node as a new voter.";
        try
        {
            if (!File.Exists(path))
                return null;
            if (VoterRecord.Parser.ParseJson(File.ReadAllText(path)) is not { Id.IsEmpty: false, Promised: not null, Set: not null } record)
                throw new InvalidDataException($"{path} is incomplete. {Remedy}");
            return record;
        }
        catch (Exception e) when (e is InvalidJsonException or InvalidProtocolBufferException)
        {
            throw new InvalidDataException($"{path} is damaged. {Remedy}", e);
        }
    }

    private VoterRecord Store(VoterState state)
    {
        VoterRecord record = new()
        {
            Id = _persistedRecord?.Id ?? NewId(),
            Promised = CommandProtoMapper.ToProto(state.PromisedEpoch),
            Set = state.Witnesses,
        };
        try
        {
            if (!record.Equals(_persistedRecord))
                MirroredFile.Write(directory.WitnessVotePath, Encoding.UTF8.GetBytes(JsonFormatter.Default.Format(record)));
            return _persistedRecord = record;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new ServerException(ErrorKind.Unavailable, $"the witness cannot store its vote: {e.Message}");
        }
    }

    private static ByteString NewId()
    {
        Span<byte> id = stackalloc byte[16];
        Random.Shared.NextBytes(id);
        return ByteString.CopyFrom(id);
    }
}
