using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Health.Findings;

/// <summary>Makes <c>regatta status</c> name the tables that refuse writes. That is no fault: a freeze ends by itself.</summary>
internal sealed class FreezeWarnings(TableFreezes freezes, ServedTables served) : IReportPart
{
    public void AddToStatus(HealthResponse status, Call call)
    {
        foreach ((FreezeRecord freeze, _) in freezes.All)
        {
            string[] names =
                [.. served.Snapshot.Tables.Where(table => freeze.Groups.Contains(table.Group.GroupId)).Select(static table => table.Name)];
            if (names.Length == 0)
                continue;
            status.Warnings.Add(
                $"writes to {NameList.FormatBriefly(names)} are refused until the restore or import at node {freeze.NodeId} of the leader "
                + "site has ended. To cancel it, stop its command");
        }
    }
}
