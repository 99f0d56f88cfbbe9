using System.Diagnostics;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Writes;

/// <summary>
/// Stamps a write with the author, message and time that the table's history shows. Also attaches the trace context. Thread-safe.
/// </summary>
internal sealed class WriteOrigins(Authorizer access, ServerOptions options, TimeProvider time)
{
    // Store trace contexts only if tracing is configured. Otherwise any client could enlarge Raft log entries by sending a trace header.
    private bool MayTrace => options.TelemetryEndpoint is not null;

    public TableCommand Sign(TableCommand command, Call call)
    {
        string author = access.CallerOf(call).Name;
        ActivityContext? trace =
            Activity.Current is { Recorded: true, IdFormat: ActivityIdFormat.W3C } span && MayTrace ? span.Context : null;
        return command with { Origin = new(author, time.GetUtcNow().ToUnixTimeMilliseconds()) { Message = call.Message, Trace = trace } };
    }
}
