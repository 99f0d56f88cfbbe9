using System.Text.RegularExpressions;
using Regatta.Cli.Commands;
using Regatta.Protocol.V1Ext;
using Regatta.Security;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Cli.Health;

/// <summary>
/// Suggests what to do about a problem that <c>regatta status</c> found. The suggested commands are read-only, and can be pasted into a
/// shell as they are.
/// </summary>
internal sealed partial class HealthAdvisor(SuggestedConnectionFlags hints)
{
    private const string RecheckCommand = "status --wait 1m";

    /// <summary>Adds the connection options to the commands in a warning. Without them they could reach another deployment.</summary>
    public string CompleteCommands(string warning) => LocalCommandPattern().Replace(warning, command => command + hints.CurrentFlagsText);

    /// <param name="isLocalSite">True if the finding is about the site that the CLI is connected to.</param>
    /// <param name="leaderSite">The leader site's health report, or null if the leader site is unknown.</param>
    public (string Advice, string Command) GetAdvice(HealthFinding finding, SiteReport site, bool isLocalSite, SiteReport? leaderSite)
    {
        string leaderOptions = leaderSite is { Endpoint.Length: > 0 } ? hints.ForSite(leaderSite.Endpoint) : "";
        if (finding.Kind == Kind.UnknownHistory)
        {
            return (
                "If the recovered site still runs, reconnect it. If it is lost for good, give up its writes at the leader site",
                $"regatta site promote --force --dry-run{leaderOptions}");
        }

        // While the leader site holds writes, no other advice works.
        bool isHolding = leaderSite?.Findings.Any(static other => other is { Kind: Kind.Diverged, HasEpoch: true }) == true;
        if (finding.Kind == Kind.Diverged && isHolding)
        {
            return (
                "To keep the newer data, run this without --dry-run. To discard it instead, also add --skip-sites '*'",
                $"regatta site promote --force --dry-run{(site.Leads && isLocalSite ? hints.CurrentFlagsText : leaderOptions)}");
        }

        if (finding is { Kind: Kind.Diverged, Table: "" } && !site.Leads)
        {
            return (
                "If the leader site has lost its disks, stop it and promote another site. "
                    + "If it was rebuilt from a backup, empty this site's data directories except for join/. "
                    + "If it was restored from older copies, promote this site to keep its newer writes. "
                    + "To give them up, run this there, and name in --skip-sites each site that its plan fetches from",
                $"regatta site promote --force --dry-run{leaderOptions}");
        }

        (string advice, string command) = finding.Kind switch
        {
            Kind.NoMajority => ("Start or reconnect the other nodes. They may still be working without this one", "node list"),
            Kind.SiteSilent or Kind.NoReport when site.Endpoint.Length > 0 => ("Ask the site itself", "status"),
            Kind.SiteSilent => ("Start or reconnect the site, then", RecheckCommand),
            // Suggest a promotion only if the site that we are connected to cannot reach the leader site. A report from another site is not
            // enough.
            Kind.LeaderSiteUnreachable when isLocalSite => ("If the leader site is lost for good", "site promote --force --dry-run"),
            Kind.NodeUnreachable => ("Start, reconnect or replace the node", "node list"),
            Kind.NotReady or Kind.Lagging or Kind.LeaderSiteUnreachable => ("See the affected tables", "table list"),
            Kind.DiskLow => ("Add space, or find large tables and delete keys", "table list --all"),
            Kind.DiskFailing => ("Check the node's disk. Replace it only if other nodes or sites have all its data", "node list"),
            Kind.LimitReached => ("Add nodes or memory, or raise the limit. To see the busiest clients", "top --once"),
            Kind.Quota => ("Delete keys, or raise the quota", "limit list table-size"),
            Kind.Diverged when finding.Table.Length == 0 => ("See what a promotion would do", "site promote --force --dry-run"),
            Kind.Diverged => (
                "To take the leader site's data, see the plan, which also says how to save this site's",
                $"table adopt {UntrustedText.ShellArgument(finding.Table)} --dry-run"),
            Kind.Witnesses => ("See which witnesses answer", "site witnesses"),
            Kind.StandbyUnreachable => ("Check firewalls and replication.advertise-address", "node config"),
            Kind.ClockSkew => ("Correct the wrong clock, for example with NTP, then", RecheckCommand),
            Kind.NotAdmitted => ("Forget those that you revoked after the backup, then", "site invite '*' --admit --dry-run"),
            Kind.Access => ("Review the rules", "access list"),
            Kind.Certificate => ("Replace it, or remove it if it is an unused CA; no restart is needed", "certs create --help"),
            Kind.CaMissing => (
                "Add it to the site's CA file before you use it. A joined site fetches it by itself, but needs a new token "
                    + "(`site invite NAME --add`) if the leader site uses it already",
                RecheckCommand),
            Kind.Cloned => ("Stop one machine, and give it an empty disk and an identity of its own", "site invite --help"),
            Kind.Backup => ("Check backup.storage and the node's log", "node config"),
            Kind.SurplusWrites or Kind.LostWrites => ("Review the writes before you delete their directory", "site surplus"),
            Kind.ReleaseStuck => ("See what it is waiting for", $"release status {UntrustedText.ShellArgument(finding.Table)}"),
            Kind.NotPermitted => ("Use another identity, or ask an administrator", "access grant --help"),
            _ => ("Check again", RecheckCommand),
        };
        string endpoint = finding.Endpoint.Length > 0 || isLocalSite ? finding.Endpoint : site.Endpoint;
        if (command.EndsWith("--help", StringComparison.Ordinal))
            return (advice, $"regatta {command}");
        if (endpoint.Length == 0)
            return (advice, $"regatta {command}{hints.CurrentFlagsText}");
        string options = finding.Kind is Kind.SiteSilent or Kind.NoReport ? hints.ForSite(endpoint) : hints.ForNode(endpoint, isLocalSite);
        return (advice, $"regatta {command}{options}");
    }

    [GeneratedRegex("`regatta [^`]+(?=`(?! at the leader site))", RegexOptions.CultureInvariant, matchTimeoutMilliseconds: 1000)]
    private static partial Regex LocalCommandPattern();
}
