using System.Security.Cryptography.X509Certificates;
using System.Text;
using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Signs and verifies relay consents. A consent is a site's signed list of the relays that can pass on its health reports. Thread-safe.
/// </summary>
/// <remarks>
/// Consents limit a relay to reporting for the sites that have replicated through it. Those sites already trust the relay with their data.
/// </remarks>
/// <param name="certificates">The certificates that this node uses for connections between sites.</param>
internal sealed class RelayConsentSigner(
    CertificateStore certificates, HealthReportCache latest, SiteLeadership leadership, SitePlacements placements, ServerOptions options)
{
    private volatile SignedConsent? _cachedConsent;

    /// <summary>Returns null if the site uses no relay or has no certificate.</summary>
    public RelayConsent? SignAllowedRelays()
    {
        if (leadership.Upstream.Relay is not { } relay || certificates.Current is not { Certificate: not null } current)
            return null;
        string[] relays =
            [relay.Name, .. latest.UpstreamPathFrom(CommandProtoMapper.Id(relay.Id)).Skip(1).Select(static hop => hop.Report.Name)];
        // Reuse the last signature if possible. A new one would change the report, which would then have to be sent in full.
        if (_cachedConsent is { } last && last.SignedWith == current && last.Consent.Relays.SequenceEqual(relays))
            return last.Consent;
        (string signer, byte[] signature) =
            current.Sign(ConsentPayload(CommandProtoMapper.Id(leadership.SiteId), options.ClusterName, relays));
        RelayConsent consent = new() { Relays = { relays }, Signer = signer, Signature = ByteString.CopyFrom(signature) };
        _cachedConsent = new SignedConsent(current, consent);
        return consent;
    }

    /// <summary>
    /// Whether the caller is allowed to submit a report. The caller must be a trusted site, be the site that the report describes, or have
    /// that site's signed consent.
    /// </summary>
    /// <exception cref="InvalidDataException">The site's id is malformed.</exception>
    public bool MaySubmitReport(Call call, SiteReport report)
    {
        SiteReport? stored = latest.Find(report.Id)?.Report;
        if (call.CallingSite is not { } caller || IsAuthor(caller))
            return true;
        if (report.Consent is not { } consent || !consent.Relays.Any(relay => placements.MayUseName(caller, relay)))
            return false;
        if (stored?.Name == report.Name && consent.Equals(stored.Consent))
            return true;
        try
        {
            using X509Certificate2 signer = certificates.Current.Verify(
                ConsentPayload(report.Id, report.Name, consent.Relays), consent.Signer, consent.Signature.ToByteArray());
            return IsAuthor(Caller.FromSiteCertificate(signer));
        }
        catch (CertificateException)
        {
            return false;
        }

        bool IsAuthor(Caller site) =>
            placements.MayActFor(site, CommandProtoMapper.Id(report.Id), [report.Name, stored?.Name ?? report.Name]);
    }

    /// <summary>The fixed first line ensures that these bytes cannot be confused with anything else that the key signs.</summary>
    private static byte[] ConsentPayload(ByteString site, string name, IEnumerable<string> relays) => Encoding.UTF8.GetBytes(
        string.Join('\n', ["regatta relay consent 1", site.ToBase64(), .. relays.Prepend(name).Select(Uri.EscapeDataString)]));

    private sealed record SignedConsent(Certificates SignedWith, RelayConsent Consent);
}
