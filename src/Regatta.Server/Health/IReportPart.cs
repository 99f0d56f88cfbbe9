using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;

namespace Regatta.Server.Health;

/// <summary>Fills in one subsystem's fields of the health reports. Must be thread-safe, and must not wait.</summary>
internal interface IReportPart
{
    /// <summary>Adds to the report that this node gives to the other nodes of its site.</summary>
    void AddToNodeReport(NodeHealth report)
    {
    }

    /// <summary>Adds to the site's report, which other sites and clients receive.</summary>
    /// <remarks>List a field that can reveal stored values in <c>SiteHealthQueries.RemoveInternalFields</c>.</remarks>
    void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
    }

    /// <summary>Adds to the reply to <c>regatta status</c> what the caller may see.</summary>
    void AddToStatus(HealthResponse status, Call call)
    {
    }
}
