using System.Diagnostics;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Writes;

/// <summary>Stamps a write with its author, message, time and trace context. Thread-safe.</summary>
internal sealed class WriteOriginStamper(Authorizer access, ServerOptions options, TimeProvider time)
{
    // Store trace contexts only if tracing is configured. Otherwise any client could enlarge Raft log entries by sending a trace header.
    private bool IsTracingEnabled => options.TelemetryEndpoint is not null;

    public TableCommand Stamp(TableCommand command, Call call)
    {
        string author = access.GetCaller(call).Name;
        ActivityContext? trace =
            Activity.Current is { Recorded: true, IdFormat: ActivityIdFormat.W3C } span && IsTracingEnabled ? span.Context : null;
        CommandOrigin origin = new(author, time.GetUtcNow().ToUnixTimeMilliseconds())
        {
            Message = call.CommitMessage,
            Trace = trace,
            Sender = author.Length == 0 ? call.ClientName : null,
        };
        return command with { Origin = origin };
    }
}
