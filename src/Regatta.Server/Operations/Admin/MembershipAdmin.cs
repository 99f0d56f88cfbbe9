using Regatta.Protocol.V1Ext;
using Regatta.Raft.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables.Site;

namespace Regatta.Server.Operations.Admin;

/// <param name="findExposedPort">Returns why the security options are unsafe for the given nodes, or null.</param>
internal sealed class MembershipAdmin(
    Authorizer access, ServedTables tables, ISiteMembership membership, SiteLeadership leadership, CallDeadlinePool deadlines,
    ServerOptions options, Func<IEnumerable<KeyValuePair<long, string>>, string?> findExposedPort)
{
    private const string UnknownOutcomeMessage = "the change may still take effect; check with `regatta node list`, or repeat the command";

    /// <exception cref="ServerException">
    /// The change failed. If the error is <see cref="ErrorKind.DeadlineExceeded"/>, it might still take effect. Otherwise it had no effect.
    /// </exception>
    public async Task ChangeNodeAsync(Call call, ChangeNodeRequest request)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        access.CheckTablesToken(call);
        tables.ThrowIfClosed();
        // A site that was recovered from one node's disk must not write until it is promoted, and a newly added node would not know that.
        if (leadership.Role == SiteRole.Recovered)
            throw ServerError.FailedPrecondition(
                "cannot add or remove nodes yet: "
                    + "this site was recovered with `regatta site recover`, and is still becoming the leader site; "
                    + "this node's /readyz endpoint shows what the site is waiting for").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        if (request.NodeId is 0 or > NodeSet.MaxNodeId)
            throw ServerError.Invalid($"node_id must be from 1 to {NodeSet.MaxNodeId}").ToException();
        if (request.Address.Length > 0 && ValidateMember(new SiteMember((long)request.NodeId, request.Address)) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (request.Address.Length > 0 && membership.Nodes.FirstOrDefault(node => node.Id == (long)request.NodeId) is { } existing
            && existing is { IsConnected: true } && existing.Address != request.Address)
        {
            throw ServerError.FailedPrecondition(
                $"the node id is already in use: node {existing.Id} is running at {existing.Address}. To add a new node, choose "
                + $"an unused id; to move node {existing.Id} to another address, stop it first")
                .ToException();
        }

        // Recheck the security options, because a single-node site opens its Raft port when a second node is added.
        IEnumerable<KeyValuePair<long, string>> members = membership.Nodes.Select(static node => KeyValuePair.Create(node.Id, node.Address))
            .Append(KeyValuePair.Create((long)request.NodeId, request.Address));
        if (findExposedPort(members) is { } exposed)
            throw ServerError.FailedPrecondition(
                "adding a node would leave a port unprotected; "
                + $"first restart the node that you are connected to with secure settings: {exposed}")
                .ToException();
        if (call.IsDryRun && await membership.CheckChangeAsync((int)request.NodeId, request.Address, deadline.Token) is { } refusal)
            throw ServerError.FailedPrecondition(refusal).ToException();
        call.EndIfDryRun();
        try
        {
            int id = (int)request.NodeId;
            string? error;
            if (request.Address.Length > 0)
                error = await membership.AddAsync(id, request.Address, deadline.Token);
            else
                error = await membership.RemoveAsync(id, deadline.Token);
            if (error is not null)
                throw ServerError.FailedPrecondition(error).ToException();
            // When this node removes itself, wait for the removal to finish. The node then shuts down, so the caller could not ask for the
            // outcome later.
            if (request.Address.Length == 0 && id == options.RaftNodeId)
                await membership.Decommissioned.WaitAsync(deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(UnknownOutcomeMessage);
        }
        catch (TimeoutException e)
        {
            throw new ServerException(
                ErrorKind.DeadlineExceeded, $"adding or removing the node timed out ({e.Message.TrimEnd('.')}); {UnknownOutcomeMessage}");
        }
    }

    public IEnumerable<SiteNode> List() => membership.ListNodes();

    private string? ValidateMember(SiteMember added)
    {
        if (added.ValidateAddress() is { } error)
            return error;
        if (membership.Nodes.FirstOrDefault(
            node => node.Id != added.NodeId && string.Equals(node.Address, added.Address, StringComparison.OrdinalIgnoreCase))
            is { } duplicate)
            return $"node {duplicate.Id} has the address {duplicate.Address} already";
        SiteMember? unreachable = membership.Nodes.Select(static node => new SiteMember(node.Id, node.Address))
            .FirstOrDefault(node => node.NodeId != added.NodeId && IsUnreachableFrom(node, added));
        if (unreachable is null)
            return null;
        return $"node {unreachable.NodeId} has the address {unreachable.Address}, "
            + $"which node {added.NodeId} at {added.Address} cannot reach: "
            + $"restart node {unreachable.NodeId} with raft.initial-members={unreachable.NodeId}=HOST:PORT and a matching raft.address";
    }

    private static bool IsUnreachableFrom(SiteMember node, SiteMember other) =>
        node.ValidateAddress() is not null || (IsLoopback(node.Address) && !IsLoopback(other.Address));

    private static bool IsLoopback(string address) => HostPort.TrySplit(address, out string? host, out _) && HostPort.IsLoopback(host);
}
