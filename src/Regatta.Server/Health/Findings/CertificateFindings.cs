using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports when this node's certificates expire. Thread-safe.</summary>
internal sealed class CertificateFindings(Func<IEnumerable<(string File, DateTimeOffset NotAfter)>> certificates, TimeProvider time)
    : INodeFindingSource, IReportPart
{
    // How long before a certificate expires to start warning. Matches the alert rule RegattaCertificateExpires.
    private static readonly TimeSpan WarningPeriod = TimeSpan.FromDays(7);

    public IEnumerable<HealthFinding> GetFindings()
    {
        DateTimeOffset now = time.GetUtcNow();
        foreach ((string file, DateTimeOffset notAfter) in certificates())
        {
            if (notAfter - now >= WarningPeriod)
                continue;
            string verb = notAfter < now ? "expired" : "expires";
            yield return HealthFindings.Of(Kind.Certificate, $"a certificate {verb} at {notAfter:u}", file);
        }
    }

    public void AddToNodeReport(NodeHealth report)
    {
        long[] expiries = [.. certificates().Select(static certificate => certificate.NotAfter.ToUnixTimeMilliseconds())];
        if (expiries.Length > 0)
            report.CertificateExpiryMs = expiries.Min();
    }

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        long[] expiries = [.. nodes.All.Where(static node => node.HasCertificateExpiryMs).Select(static node => node.CertificateExpiryMs)];
        if (expiries.Length > 0)
            report.CertificateExpiryMs = expiries.Min();
    }
}
