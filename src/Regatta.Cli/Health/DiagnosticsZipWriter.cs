using System.IO.Compression;
using System.Runtime.InteropServices;
using System.Text.RegularExpressions;
using Regatta.Cli.Bulk;
using Regatta.Cli.Commands;
using Regatta.Client;
using Regatta.Node.Metrics;

namespace Regatta.Cli.Health;

/// <summary><c>regatta status --bundle</c>: writes a ZIP file for a bug report, with what every reachable node of the site knows.</summary>
internal static partial class DiagnosticsZipWriter
{
    public static async Task WriteAsync(CommandInvocation run, string path, CancellationToken token)
    {
        using AtomicFileWriter file = AtomicFileWriter.Create(path);
        ClientOptions connection = run.ConnectionOptions;
        List<string> missing = [];
        NodeDiagnosticsBundle[] seedNodes = await CollectAsync(connection.Endpoints);
        bool hasToken = connection is not { Token: "", TokenSource: null };
        NodeDiagnosticsBundle[] nodes = [.. seedNodes, .. await CollectAsync(FindOtherEndpoints(seedNodes, hasToken, missing))];
        missing.AddRange(
            nodes.SelectMany(static node => node.ErrorsByFileName.GroupBy(static error => error.Value, static error => error.Key)
                .Select(files => $"{string.Join(", ", files.Order(StringComparer.Ordinal))} of {node.Endpoint}: {files.Key}")));
        string[] summary =
        [
            $"time: {run.Context.Clock.GetUtcNow():O}",
            $"command: {NodeTelemetry.Version} on {RuntimeInformation.OSDescription} ({RuntimeInformation.ProcessArchitecture})",
            .. missing.Select(static part => "missing: " + part),
        ];
        WriteZip(file.Stream, summary, nodes);
        file.Commit();
        foreach (string part in missing)
            run.Warn("the bundle lacks " + part);
        run.Context.StandardError.WriteLine($"wrote {path}; it has names and addresses, but no keys, values or secrets");

        Task<NodeDiagnosticsBundle[]> CollectAsync(IEnumerable<Endpoint> endpoints) =>
            Task.WhenAll(
                endpoints.DistinctBy(GetFolderName).Select(endpoint => NodeDiagnosticsBundle.CollectAsync(connection, endpoint, token)));
    }

    /// <summary>Returns the addresses of the members that have not been asked yet, and adds those without one to the missing.</summary>
    /// <param name="hasToken">If true, all of them are missing. A server can reuse a token, unlike a client certificate.</param>
    private static List<Endpoint> FindOtherEndpoints(NodeDiagnosticsBundle[] queriedNodes, bool hasToken, List<string> missing)
    {
        List<Endpoint> endpoints = [];
        var members = queriedNodes.SelectMany(static node => node.MemberList.Members.Select(member => (Source: node, Member: member)))
            .OrderByDescending(static entry => entry.Member.ClientURLs.Count)
            .ExceptBy(
                queriedNodes.Select(static node => (node.MemberList.Cluster, node.NodeId)),
                static entry => (entry.Source.MemberList.Cluster, entry.Member.Id));
        foreach (var (source, member) in members)
        {
            if (!Endpoint.TryParse(member.ClientURLs.FirstOrDefault(""), out Endpoint? endpoint, out _))
                missing.Add($"node {member.Id} of {source.MemberList.Cluster}: it does not answer its peers");
            else if (queriedNodes.Any(node => GetFolderName(node.Endpoint) == GetFolderName(endpoint)))
                continue;
            else if (hasToken)
                missing.Add($"node {member.Id} of {source.MemberList.Cluster}: your token goes only to the nodes in --endpoints");
            // Ignore the advertised scheme, so that a server cannot turn TLS off.
            else
                endpoints.Add(endpoint with { UsesTls = source.Endpoint.UsesTls });
        }

        return endpoints;
    }

    private static string GetFolderName(Endpoint endpoint) => endpoint.ToString().Replace(':', '_');

    private static void WriteZip(Stream output, string[] summary, NodeDiagnosticsBundle[] nodes)
    {
        using ZipArchive zip = new(output, ZipArchiveMode.Create, leaveOpen: true);
        Add("summary.txt", string.Join('\n', summary));
        foreach (NodeDiagnosticsBundle node in nodes)
        {
            foreach ((string name, string text) in node.ContentsByFileName)
                Add($"{GetFolderName(node.Endpoint)}/{name}", text);
        }

        void Add(string name, string text)
        {
            using StreamWriter entry = new(zip.CreateEntry(name).Open());
            entry.WriteLine(SecretsRegex().Replace(text, "[redacted]"));
        }
    }

    // What options and findings can quote: the user and password in a URL, and the key of a damaged record.
    [GeneratedRegex("""(?<=://)[^\s"]+(?=@)|(?<=key 0x)\w+""")]
    private static partial Regex SecretsRegex();
}
