using System.Collections.Concurrent;
using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Health;

/// <summary>One node's files in a <see cref="DiagnosticsZipWriter"/>. A call that fails leaves out only its own files.</summary>
internal sealed class NodeDiagnosticsBundle(Endpoint endpoint)
{
    private static readonly JsonFormatter Json = new(JsonFormatter.Settings.Default.WithFormatDefaultValues(true).WithIndentation());

    public Endpoint Endpoint => endpoint;

    public ConcurrentDictionary<string, string> ContentsByFileName { get; } = [];

    public ConcurrentDictionary<string, string> ErrorsByFileName { get; } = [];

    /// <summary>Empty if the node did not send its status.</summary>
    public string NodeId { get; private set; } = "";

    /// <summary>The node's site; empty if the node did not list it.</summary>
    public MemberListResponse MemberList { get; private set; } = new();

    public static async Task<NodeDiagnosticsBundle> CollectAsync(ClientOptions connection, Endpoint endpoint, CancellationToken token)
    {
        NodeDiagnosticsBundle node = new(endpoint);
        using RegattaClient client = new(connection with { Endpoints = [endpoint] });
        await Task.WhenAll(
            node.CollectFileAsync("health.json", async () => Redact(await client.Site.HealthAsync(token))),
            node.CollectFileAsync("last-hour.json", async () => await client.Site.GetRecentMetricsAsync(token)),
            node.CollectFileAsync("members.json", async () => node.MemberList = await client.Cluster.MembersAsync(token)),
            node.CollectFileAsync("status.json", async () => node.ExtractMetricsAndLog(await client.Cluster.GetDiagnosticsAsync(token))),
            node.CollectFileAsync("timeline.json", async () => Redact(await client.Site.GetTimelineAsync(token))));
        return node;
    }

    // A release's message and warnings can quote keys and values.
    private static HealthResponse Redact(HealthResponse health)
    {
        foreach (ReleaseStatus status in health.Releases)
            status.Releases.Clear();
        return health;
    }

    // The message of a release's step can quote values.
    private static TimelineResponse Redact(TimelineResponse timeline)
    {
        foreach (ReleaseEvent step in timeline.Events.Select(static entry => entry.Release).OfType<ReleaseEvent>())
        {
            step.Message = "";
            step.ClearAuthor();
        }

        return timeline;
    }

    /// <summary>Moves the metrics and the log to files of their own, and removes the hashes, which can confirm a guessed value.</summary>
    private StatusResponse ExtractMetricsAndLog(StatusResponse status)
    {
        NodeId = status.Id;
        if (status.Metrics.Length > 0)
            ContentsByFileName["metrics.txt"] = status.Metrics;
        else
            ErrorsByFileName["metrics.txt"] = $"the node sent none; its version is {status.Version}";
        ContentsByFileName["log.txt"] = string.Join('\n', status.Log);
        status.Metrics = "";
        status.Log.Clear();
        foreach (TableStatus table in status.Tables.Values)
            table.ChainHash = ByteString.Empty;
        return status;
    }

    private async Task CollectFileAsync(string file, Func<Task<IMessage>> read)
    {
        try
        {
            ContentsByFileName[file] = Json.Format(await read());
        }
        catch (RegattaException e)
        {
            ErrorsByFileName[file] = e.Message;
        }
    }
}
