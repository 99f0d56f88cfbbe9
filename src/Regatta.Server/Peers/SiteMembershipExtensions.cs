using Regatta.Protocol.V1Ext;
using Regatta.Tables.Site;

namespace Regatta.Server.Peers;

internal static class SiteMembershipExtensions
{
    /// <summary>Lists the site's nodes in the form that clients see.</summary>
    public static IEnumerable<SiteNode> ListNodes(this ISiteMembership membership) => membership.Nodes.Select(static node => new SiteNode
    {
        NodeId = (ulong)node.Id,
        Address = node.Address,
        State = node.State switch
        {
            MemberState.Joining => SiteNode.Types.State.Joining,
            MemberState.Leaving => SiteNode.Types.State.Leaving,
            _ => SiteNode.Types.State.Member,
        },
        Votes = (uint)node.VoterGroupCount,
        Tables = (uint)node.TotalGroupCount,
        IsConnected = node.IsConnected,
    });
}
