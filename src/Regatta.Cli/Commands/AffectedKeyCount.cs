using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

/// <summary>The number of keys that a command is about to delete or replace, shown to the user before confirmation.</summary>
/// <param name="DisplayText">A description such as "12 keys at revision 40", or the reason why the count is unknown.</param>
/// <param name="IsPermissionDenied">True if the caller has no permission to read the keys.</param>
internal sealed record AffectedKeyCount(string DisplayText, bool IsPermissionDenied)
{
    /// <summary>Null if the keys could not be counted.</summary>
    public long? Count { get; private init; }

    public bool IsKnown => Count is not null;

    /// <summary>
    /// Counts the keys. A failed read yields "unknown" instead of an error, so that a damaged table can still be replaced and a write-only
    /// client can still delete.
    /// </summary>
    /// <exception cref="RegattaException">The table does not exist.</exception>
    public static Task<AffectedKeyCount> ReadAsync(
        CommandInvocation run, string table, KeySelection keys, Consistency consistency, CancellationToken token) =>
        ReadAsync(run, run.ConnectionOptions, table, keys, consistency, token);

    public static async Task<AffectedKeyCount> ReadAsync(
        CommandInvocation run, ClientOptions options, string table, KeySelection keys, Consistency consistency, CancellationToken token)
    {
        RangeRequest request = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            Key = keys.Key,
            RangeEnd = keys.RangeEnd,
            CountOnly = true,
            Linearizable = true,
            Consistency = consistency,
        };
        try
        {
            RangeResponse reply = await CountAsync(run, options, request, token);
            return new($"{Format(reply.Count)} at revision {reply.Header.Revision}", IsPermissionDenied: false) { Count = reply.Count };
        }
        catch (RegattaException e) when (e.Status != StatusCode.NotFound)
        {
            return new($"an unknown number of keys ({e.Message})", e.Status is StatusCode.PermissionDenied or StatusCode.Unauthenticated);
        }
    }

    /// <summary>
    /// Sends a count. If it outlasts the default timeout although a single key can be read in time, sends it again without a timeout. The
    /// node then continues where it stopped.
    /// </summary>
    public static Task<RangeResponse> CountAsync(
        CommandInvocation run, ClientOptions options, RangeRequest request, CancellationToken token) =>
        ProgressDisplay.RunAsync(run.Context, static () => "counting keys", async () =>
        {
            using RegattaClient client = new(options);
            try
            {
                return await client.Kv.RangeAsync(request, token);
            }
            catch (RegattaException e)
                when (e.Status == StatusCode.DeadlineExceeded && !run.HasExplicitTimeout && !request.RangeEnd.IsEmpty)
            {
                await client.Kv.RangeAsync(new RangeRequest(request) { RangeEnd = ByteString.Empty }, token);
                using RegattaClient noTimeoutClient = new(LongRunningCall.WithoutTimeout(options));
                return await noTimeoutClient.Kv.RangeAsync(request, token);
            }
        });

    public static string Format(long count) => count == 1 ? "1 key" : $"{count} keys";

    public override string ToString() => DisplayText;
}
