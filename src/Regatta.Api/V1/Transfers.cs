using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.RaftLog;
using Regatta.Server;

namespace Regatta.Api.V1;

/// <summary>What the streams that transfer whole tables have in common: backups, restores and imports.</summary>
internal static class Transfers
{
    private static readonly TimeSpan LongestPause = TimeSpan.FromMinutes(10);
    private static readonly ServerError Silent = new(ErrorKind.Aborted,
        $"the transfer was aborted, because the client sent nothing for {LongestPause.TotalMinutes} minutes; start it again");

    /// <summary>Serves a call until the node stops, and translates the errors of files.</summary>
    public static Task RunTransferAsync(this OpenStreams streams, ServerCallContext context, Func<CancellationToken, Task> run) =>
        streams.RunAsync(context, async token =>
        {
            try
            {
                await run(token);
            }
            catch (InvalidDataException e)
            {
                throw ServerError.Invalid(e.Message).ToException();
            }
            catch (Exception e) when (e is IOException or TimeoutException)
            {
                // A proposal that was cancelled fails in the same way.
                token.ThrowIfCancellationRequested();
                throw ServerError.Unavailable(e.Message).ToException();
            }
        });

    /// <summary>Waits for the next request, but not for ever.</summary>
    /// <returns>False: the client has ended its stream.</returns>
    public static async Task<bool> MovesOnAsync<T>(this IAsyncStreamReader<T> requests, TimeProvider time, CancellationToken token)
    {
        using TimeLimit limit = new(LongestPause, time, token);
        try
        {
            return await requests.MoveNext(limit.Token);
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            throw Silent.ToException();
        }
    }
}
