using System.Net;
using Regatta.Raft.Core;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

/// <summary>Validates the member list of the site (<c>raft.initial-members</c>), as far as one node can check it alone.</summary>
internal static class InitialMembersValidator
{
    public static IEnumerable<string> Validate(NodeOptions options)
    {
        SiteMember? self = options.Members.FirstOrDefault(member => member.NodeId == options.RaftNodeId);
        if (self is null)
            yield return $"raft.initial-members must contain this node, whose raft.node-id is {options.RaftNodeId}";
        if (!options.RaftJoin && options.Members.Length is not (1 or 3 or 5))
        {
            yield return $"raft.initial-members names {options.Members.Length} nodes; a site has 1, 3 or 5, "
                + "because an even number tolerates no more failures than one node less";
        }

        if (options.RaftJoin && !options.HasOtherNodes)
            yield return "with raft.join, raft.initial-members must list the site's nodes and this one; `regatta node add` prints the list";
        foreach (SiteMember member in options.Members.Where(static member => member.NodeId > NodeSet.MaxNodeId))
            yield return $"raft.initial-members names node {member.NodeId}; ids are from 1 to {NodeSet.MaxNodeId}";
        if (!options.HasOtherNodes)
            yield break;
        foreach (string problem in options.Members.Select(static member => member.ValidateAddress()).OfType<string>()
            .Concat(FindDuplicateAddresses(options)))
            yield return "raft.initial-members: " + problem;
        foreach (string problem in ValidateListenAddress(options.RaftAddress, self))
            yield return problem;
    }

    private static IEnumerable<string> FindDuplicateAddresses(NodeOptions options) => options.Members
        .GroupBy(member => member.Address, StringComparer.OrdinalIgnoreCase)
        .Where(members => members.Count() > 1)
        .Select(members => $"nodes {string.Join(" and ", members.Select(member => member.NodeId))} have the same address {members.Key}");

    private static IEnumerable<string> ValidateListenAddress(string listen, SiteMember? self)
    {
        if (!HostPort.TrySplit(listen, out string? host, out int port))
            yield break;
        if (port == 0)
            yield return "raft.address must have a port from 1 to 65535 in a site of several nodes: the one in raft.initial-members";
        bool advertisesExternalIp = self is not null
            && HostPort.TrySplit(self.Address, out string? advertisedHost, out _)
            && IPAddress.TryParse(advertisedHost, out _)
            && !HostPort.IsLoopback(advertisedHost);
        if (HostPort.IsLoopback(host) && advertisesExternalIp)
            yield return $"raft.address {listen} accepts connections from this machine only, "
                + $"but the other nodes connect to {self!.Address}; set it to that address, or to 0.0.0.0:{port}";
    }
}
