using System.Buffers;
using System.IO.Pipelines;
using System.Net.Mime;
using System.Text;
using System.Text.Json;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Server;
using Regatta.Server.Events;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;

namespace Regatta.Api.Http.Kv;

/// <summary>Streams a watch to an HTTP client as server-sent events. A client can use any event's id to resume after that event.</summary>
/// <remarks>
/// The response headers are held back until the first event arrives. If the start revision turns out to be compacted, we can then still
/// send status 410, which stops a browser's EventSource from retrying. The stream requests a progress notification at the start, so that a
/// first event arrives even if no key changes.
/// </remarks>
internal sealed class SseWatchStream(HttpContext http, WatchCommand.Create watch) : IWatchConnection
{
    private const int FlushThresholdBytes = 64 << 10;

    private readonly Queue<WatchCommand> _initialCommands = new([watch, new WatchCommand.Progress(watch.Id)]);
    private Incarnation _tableIncarnation;
    private long _epoch;
    private WatchStart _resumePosition;

    private PipeWriter Output => http.Response.BodyWriter;

    /// <summary>The event has no id, so a reconnecting client resumes after the previous event.</summary>
    public static async Task SendErrorEventAsync(HttpContext http, Problem problem)
    {
        if (http.RequestAborted.IsCancellationRequested)
            return;
        Write(http.Response.BodyWriter, "event: error", problem);
        await http.Response.BodyWriter.FlushAsync(http.RequestAborted);
    }

    public ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken) =>
        new(_initialCommands.TryDequeue(out WatchCommand? command) ? command : null);

    public async Task SendAsync(WatchMessage message, CancellationToken cancellationToken)
    {
        switch (message)
        {
            case WatchMessage.Created created:
                (_tableIncarnation, _resumePosition) =
                    (created.Incarnation, new WatchStart(created.Header.Revision + 1, watch.Start.EventsToSkip, created.Chain));
                break;
            case WatchMessage.Changes changes:
                _epoch = changes.Header.ForcedEpoch;
                await StartResponseAsync(cancellationToken);
                await SendAsync(changes, cancellationToken);
                break;
            case WatchMessage.Ended { Error: var error }:
                // FailedPrecondition means that the table's history differs from the one that the client saw. Report it as a compaction,
                // because the remedy is the same: list the keys again.
                throw (error.Kind == ErrorKind.FailedPrecondition ? error with { Kind = ErrorKind.Compacted } : error).ToException();
        }
    }

    /// <summary>JSON escapes line breaks, so the data stays on one line and a stored value cannot inject an event.</summary>
    private static void Write(PipeWriter output, string fields, object data)
    {
        Encoding.UTF8.GetBytes($"{fields}\ndata: ", output);
        using (Utf8JsonWriter json = new(output, new JsonWriterOptions { Encoder = KvJson.RelaxedEscaping.Options.Encoder }))
            JsonSerializer.Serialize(json, data, data.GetType(), KvJson.RelaxedEscaping);
        output.Write("\n\n"u8);
    }

    private Task StartResponseAsync(CancellationToken cancellationToken)
    {
        if (http.Response.HasStarted)
            return Task.CompletedTask;
        HttpBodies.SetStreamHeaders(http, MediaTypeNames.Text.EventStream);
        return http.Response.StartAsync(cancellationToken);
    }

    private async Task SendAsync(WatchMessage.Changes changes, CancellationToken cancellationToken)
    {
        for (int i = 0; i < changes.Events.Length; i++)
        {
            WatchEvent change = changes.Events[i];
            bool more = i + 1 < changes.Events.Length
                ? changes.Events[i + 1].Revision == change.Revision
                : changes.HasMore && changes.Header.Revision == change.Revision;
            if (more)
            {
                long sentEvents = _resumePosition.Revision == change.Revision ? _resumePosition.EventsToSkip : 0;
                _resumePosition = new WatchStart(change.Revision, sentEvents + 1, change.RevisionInfo.PreviousChain);
            }
            else
            {
                _resumePosition = new WatchStart(change.Revision + 1, EventsToSkip: 0, change.RevisionInfo.Chain);
            }

            // The event id normally includes Chain, a hash of the table's history. Omit the hash if the client is not allowed to see it.
            if (changes.Chain is null)
                _resumePosition = _resumePosition with { Chain = null };
            Write(change.IsDelete ? "delete" : "put", new KeyEvent(change.Revision, Item.Of(change.Record, !change.IsDelete), more));
            if (Output.UnflushedBytes > FlushThresholdBytes)
                await Output.FlushAsync(cancellationToken);
        }

        if (changes.Events.IsEmpty)
        {
            // Never move the resume position backwards. A lagging node could otherwise rewind the client, for example to the start of a
            // revision that the client has partly received.
            if (changes.Header.Revision >= _resumePosition.Revision)
                _resumePosition = new WatchStart(changes.Header.Revision + 1, EventsToSkip: 0, changes.Chain);
            Write("progress", new KeyEvent(
                _resumePosition.Revision - 1, Item: null, More: _resumePosition.EventsToSkip > 0, changes.StalenessMs));
        }

        await Output.FlushAsync(cancellationToken);
    }

    private void Write(string type, KeyEvent data)
    {
        string id = WatchPositions.Format(new WatchResumePoint(_tableIncarnation, _epoch, _resumePosition));
        Write(Output, $"id: {id}\nevent: {type}", data);
    }
}
