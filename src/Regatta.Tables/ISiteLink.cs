using System.Collections.Immutable;

namespace Regatta.Tables;

/// <summary>Lets the layers above the Raft groups send requests to the other nodes of the site. Thread-safe.</summary>
public interface ISiteLink
{
    /// <summary>The ids of all nodes, including this one, in ascending order.</summary>
    ImmutableArray<long> Nodes { get; }

    /// <summary>Returns the HOST:PORT at which the other nodes reach the given node, or an empty string if it is unknown.</summary>
    string AddressOf(long nodeId);

    /// <summary>One description for each node that is currently unreachable, with its address and the reason.</summary>
    ImmutableArray<string> Unreachable { get; }

    /// <summary>One description for each node that dials this node from two machines, with their addresses.</summary>
    ImmutableArray<string> Clones => [];

    /// <summary>Sends a request to another node and returns its reply. The request and the reply are each limited to 15 MiB.</summary>
    /// <exception cref="IOException">The node is not reachable, or failed to answer; the message says which and why.</exception>
    Task<ReadOnlyMemory<byte>> AskAsync(long nodeId, ReadOnlyMemory<byte> question, CancellationToken cancellationToken);

    /// <summary>Sets the handler for requests from other nodes. Until it is set, requests fail with "the node is starting".</summary>
    void AnswerBy(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> answer);
}

/// <summary>The <c>ISiteLink</c> of a single-node site: every request to another node fails.</summary>
internal sealed class SingleNodeSite(long self) : ISiteLink
{
    public ImmutableArray<long> Nodes { get; } = [self];

    public string AddressOf(long nodeId) => "";

    public ImmutableArray<string> Unreachable => [];

    public Task<ReadOnlyMemory<byte>> AskAsync(long nodeId, ReadOnlyMemory<byte> question, CancellationToken cancellationToken) =>
        Task.FromException<ReadOnlyMemory<byte>>(new IOException($"Node {nodeId} is not a peer in this site."));

    public void AnswerBy(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> answer)
    {
    }
}
