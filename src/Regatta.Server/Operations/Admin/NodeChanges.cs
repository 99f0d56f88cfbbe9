using Regatta.Protocol.V1Ext;
using Regatta.Raft.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Tables.Site;

namespace Regatta.Server.Operations.Admin;

/// <summary>Serves the operators' calls that add, remove and list the nodes of this site.</summary>
/// <param name="exposedPort">
/// Checks whether this node's security options are safe for a proposed membership, given as node ids and HOST:PORT addresses. Returns a
/// description of the problem, or null if there is none.
/// </param>
internal sealed class NodeChanges(
    Authorizer access, ServedTables tables, ISiteMembership membership, SiteLeadership leadership, CallDeadlines deadlines,
    ServerOptions options, Func<IEnumerable<KeyValuePair<long, string>>, string?> exposedPort)
{
    private const string FateUnknown = "the change may still take effect; check with `regatta node list`, or repeat the command";

    /// <exception cref="ServerException">
    /// The change failed. If the error is <see cref="ErrorKind.DeadlineExceeded"/>, it might still take effect. Otherwise it had no effect.
    /// </exception>
    public async Task ChangeAsync(Call call, ChangeNodeRequest request)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        access.CheckTablesToken(call);
        tables.ThrowIfClosed();
        // A site that was recovered from one node's disk must not write until it is promoted, and a newly added node would not know that.
        if (leadership.Role == SiteRole.Recovered)
            throw ServerError.Precondition(
                "cannot add or remove nodes yet: "
                    + "this site was recovered with `regatta site recover`, and is still becoming the leader site; "
                    + "this node's /readyz endpoint shows what the site is waiting for").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        if (request.NodeId is 0 or > NodeSet.MaxNodeId)
            throw ServerError.Invalid($"node_id must be from 1 to {NodeSet.MaxNodeId}").ToException();
        if (request.Address.Length > 0 && Problem(new SiteMember((long)request.NodeId, request.Address)) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (request.Address.Length > 0 && membership.Nodes.FirstOrDefault(node => node.Id == (long)request.NodeId) is { } known
            && known is { IsConnected: true } && known.Address != request.Address)
        {
            throw ServerError.Precondition(
                $"the node id is already in use: node {known.Id} is running at {known.Address}. To add a new node, choose an unused id; "
                + $"to move node {known.Id} to another address, stop it first")
                .ToException();
        }

        // Recheck the security options, because a single-node site opens its Raft port when a second node is added.
        IEnumerable<KeyValuePair<long, string>> all = membership.Nodes.Select(static node => KeyValuePair.Create(node.Id, node.Address))
            .Append(KeyValuePair.Create((long)request.NodeId, request.Address));
        if (exposedPort(all) is { } exposed)
            throw ServerError.Precondition(
                "adding a node would leave a port unprotected; "
                + $"first restart the node that you are connected to with secure settings: {exposed}")
                .ToException();
        try
        {
            int id = (int)request.NodeId;
            string? obstacle = request.Address.Length > 0
                ? await membership.AddAsync(id, request.Address, deadline.Token)
                : await membership.RemoveAsync(id, deadline.Token);
            if (obstacle is not null)
                throw ServerError.Precondition(obstacle).ToException();
            // When this node removes itself, wait for the removal to finish. The node then shuts down, so the caller could not ask for the
            // outcome later.
            if (request.Address.Length == 0 && id == options.RaftNodeId)
                await membership.Dismissed.WaitAsync(deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired(FateUnknown);
        }
        catch (TimeoutException e)
        {
            throw new ServerException(
                ErrorKind.DeadlineExceeded, $"adding or removing the node timed out ({e.Message.TrimEnd('.')}); {FateUnknown}");
        }
    }

    public IEnumerable<SiteNode> List() => membership.Nodes.Select(static node => new SiteNode
    {
        NodeId = (ulong)node.Id,
        Address = node.Address,
        State = node.State switch
        {
            MemberState.Joining => SiteNode.Types.State.Joining,
            MemberState.Leaving => SiteNode.Types.State.Leaving,
            _ => SiteNode.Types.State.Member,
        },
        Votes = (uint)node.Votes,
        Tables = (uint)node.Groups,
        IsConnected = node.IsConnected,
    });

    private string? Problem(SiteMember added)
    {
        if (added.AddressProblem() is { } unusable)
            return unusable;
        if (membership.Nodes.FirstOrDefault(
            node => node.Id != added.NodeId && string.Equals(node.Address, added.Address, StringComparison.OrdinalIgnoreCase)) is { } same)
            return $"node {same.Id} has the address {same.Address} already";
        SiteMember? hidden = membership.Nodes.Select(static node => new SiteMember(node.Id, node.Address))
            .FirstOrDefault(node => node.NodeId != added.NodeId && IsHiddenFrom(node, added));
        return hidden is null ? null
            : $"node {hidden.NodeId} has the address {hidden.Address}, which node {added.NodeId} at {added.Address} cannot reach: "
                + $"restart node {hidden.NodeId} with raft.initial-members={hidden.NodeId}=HOST:PORT and a matching raft.address";
    }

    /// <summary>Whether <paramref name="other"/> cannot connect to the address of <paramref name="node"/>.</summary>
    private static bool IsHiddenFrom(SiteMember node, SiteMember other) =>
        node.AddressProblem() is not null || (IsLoopback(node.Address) && !IsLoopback(other.Address));

    private static bool IsLoopback(string address) => HostPort.TrySplit(address, out string? host, out _) && HostPort.IsLoopback(host);
}
