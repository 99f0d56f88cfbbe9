using System.Collections.Immutable;

namespace Regatta.Tables;

/// <summary>Lets the layers above the Raft groups send requests to the other nodes of the site. Thread-safe.</summary>
public interface ISitePeerRpc
{
    /// <summary>The ids of all nodes, including this one, in ascending order.</summary>
    ImmutableArray<long> Nodes { get; }

    /// <summary>Returns the HOST:PORT at which the other nodes reach the given node, or an empty string if it is unknown.</summary>
    string GetAddress(long nodeId);

    /// <summary>One description for each node that is currently unreachable, with its address and the reason.</summary>
    ImmutableArray<string> UnreachableNodeDescriptions { get; }

    /// <summary>One description for each node that dials this node from two machines, with their addresses.</summary>
    ImmutableArray<string> ClonedNodeWarnings => [];

    /// <summary>Sends a request to another node and returns its reply. The request and the reply are each limited to 15 MiB.</summary>
    /// <exception cref="IOException">The node is not reachable, or failed to answer; the message says which and why.</exception>
    Task<ReadOnlyMemory<byte>> CallAsync(long nodeId, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>Sets the handler for requests from other nodes. Until it is set, requests fail with "the node is starting".</summary>
    void SetHandler(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> handler);
}

internal sealed class SingleNodeSite(long localNodeId) : ISitePeerRpc
{
    public ImmutableArray<long> Nodes { get; } = [localNodeId];

    public string GetAddress(long nodeId) => "";

    public ImmutableArray<string> UnreachableNodeDescriptions => [];

    public Task<ReadOnlyMemory<byte>> CallAsync(long nodeId, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        Task.FromException<ReadOnlyMemory<byte>>(new IOException($"Node {nodeId} is not a peer in this site."));

    public void SetHandler(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> handler)
    {
    }
}
