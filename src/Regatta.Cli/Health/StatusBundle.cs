using System.IO.Compression;
using System.Runtime.InteropServices;
using System.Text.RegularExpressions;
using Regatta.Cli.Bulk;
using Regatta.Cli.Commands;
using Regatta.Client;
using Regatta.Node.Metrics;

namespace Regatta.Cli.Health;

/// <summary><c>regatta status --bundle</c>: writes a ZIP file for a bug report, with what every reachable node of the site knows.</summary>
internal static partial class StatusBundle
{
    public static async Task WriteAsync(Invocation run, string path, CancellationToken token)
    {
        using AtomicFile file = AtomicFile.Create(path);
        ClientOptions connection = run.Connection;
        List<string> missing = [];
        BundledNode[] listed = await CollectAsync(connection.Endpoints);
        bool hasToken = connection is not { Token: "", TokenSource: null };
        BundledNode[] nodes = [.. listed, .. await CollectAsync(OtherNodes(listed, hasToken, missing))];
        missing.AddRange(nodes.SelectMany(static node => node.Errors.GroupBy(static error => error.Value, static error => error.Key)
            .Select(files => $"{string.Join(", ", files.Order(StringComparer.Ordinal))} of {node.Endpoint}: {files.Key}")));
        string[] summary =
        [
            $"time: {run.Context.Clock.GetUtcNow():O}",
            $"command: {NodeTelemetry.Version} on {RuntimeInformation.OSDescription} ({RuntimeInformation.ProcessArchitecture})",
            .. missing.Select(static part => "missing: " + part),
        ];
        Pack(file.Stream, summary, nodes);
        file.Commit();
        foreach (string part in missing)
            run.Warn("the bundle lacks " + part);
        await run.Context.Error.WriteLineAsync($"wrote {path}; it has names and addresses, but no keys, values or secrets");

        Task<BundledNode[]> CollectAsync(IEnumerable<Endpoint> endpoints) =>
            Task.WhenAll(endpoints.DistinctBy(FolderOf).Select(endpoint => BundledNode.CollectAsync(connection, endpoint, token)));
    }

    /// <summary>Returns the addresses of the members that have not been asked yet, and adds those without one to the missing.</summary>
    /// <param name="hasToken">If true, all of them are missing. A server can reuse a token, unlike a client certificate.</param>
    private static List<Endpoint> OtherNodes(BundledNode[] asked, bool hasToken, List<string> missing)
    {
        List<Endpoint> others = [];
        var members = asked.SelectMany(static node => node.Site.Members.Select(member => (Source: node, Member: member)))
            .OrderByDescending(static listed => listed.Member.ClientURLs.Count)
            .ExceptBy(
                asked.Select(static node => (node.Site.Cluster, node.Id)), static listed => (listed.Source.Site.Cluster, listed.Member.Id));
        foreach (var (source, member) in members)
        {
            if (!Endpoint.TryParse(member.ClientURLs.FirstOrDefault(""), out Endpoint? endpoint, out _))
                missing.Add($"node {member.Id} of {source.Site.Cluster}: it does not answer its peers");
            else if (asked.Any(node => FolderOf(node.Endpoint) == FolderOf(endpoint)))
                continue;
            else if (hasToken)
                missing.Add($"node {member.Id} of {source.Site.Cluster}: your token goes only to the nodes in --endpoints");
            // Ignore the advertised scheme, so that a server cannot turn TLS off.
            else
                others.Add(endpoint with { UsesTls = source.Endpoint.UsesTls });
        }

        return others;
    }

    private static string FolderOf(Endpoint endpoint) => endpoint.ToString().Replace(':', '_');

    private static void Pack(Stream output, string[] summary, BundledNode[] nodes)
    {
        using ZipArchive zip = new(output, ZipArchiveMode.Create, leaveOpen: true);
        Add("summary.txt", string.Join('\n', summary));
        foreach (BundledNode node in nodes)
        {
            foreach ((string name, string text) in node.Files)
                Add($"{FolderOf(node.Endpoint)}/{name}", text);
        }

        void Add(string name, string text)
        {
            using StreamWriter entry = new(zip.CreateEntry(name).Open());
            entry.WriteLine(Confidential().Replace(text, "[redacted]"));
        }
    }

    // What options and findings can quote: the user and password in a URL, and the key of a damaged record.
    [GeneratedRegex("""(?<=://)[^\s"]+(?=@)|(?<=key 0x)\w+""")]
    private static partial Regex Confidential();
}
