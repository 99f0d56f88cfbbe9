using System.Collections.Concurrent;
using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Health;

/// <summary>One node's files in a <see cref="StatusBundle"/>. A call that fails leaves out only its own files.</summary>
internal sealed class BundledNode(Endpoint endpoint)
{
    private static readonly JsonFormatter Json = new(JsonFormatter.Settings.Default.WithFormatDefaultValues(true).WithIndentation());

    public Endpoint Endpoint => endpoint;

    /// <summary>The text of each file, by its name.</summary>
    public ConcurrentDictionary<string, string> Files { get; } = [];

    /// <summary>Why a file is missing, by its name.</summary>
    public ConcurrentDictionary<string, string> Errors { get; } = [];

    /// <summary>Empty if the node did not send its status.</summary>
    public string Id { get; private set; } = "";

    /// <summary>The node's site; empty if the node did not list it.</summary>
    public MemberListResponse Site { get; private set; } = new();

    public static async Task<BundledNode> CollectAsync(ClientOptions connection, Endpoint endpoint, CancellationToken token)
    {
        BundledNode node = new(endpoint);
        using RegattaClient client = new(connection with { Endpoints = [endpoint] });
        await Task.WhenAll(
            node.AddAsync("health.json", async () => await client.Site.HealthAsync(token)),
            node.AddAsync("last-hour.json", async () => await client.Site.RecentMetricsAsync(token)),
            node.AddAsync("members.json", async () => node.Site = await client.Cluster.MembersAsync(token)),
            node.AddAsync("status.json", async () => node.Split(await client.Cluster.DiagnosticsAsync(token))),
            node.AddAsync("timeline.json", async () => Redact(await client.Site.TimelineAsync(token))));
        return node;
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
    private StatusResponse Split(StatusResponse status)
    {
        Id = status.Id;
        if (status.Metrics.Length > 0)
            Files["metrics.txt"] = status.Metrics;
        else
            Errors["metrics.txt"] = $"the node sent none; its version is {status.Version}";
        Files["log.txt"] = string.Join('\n', status.Log);
        status.Metrics = "";
        status.Log.Clear();
        foreach (TableStatus table in status.Tables.Values)
            table.ChainHash = ByteString.Empty;
        return status;
    }

    private async Task AddAsync(string file, Func<Task<IMessage>> read)
    {
        try
        {
            Files[file] = Json.Format(await read());
        }
        catch (RegattaException e)
        {
            Errors[file] = e.Message;
        }
    }
}
