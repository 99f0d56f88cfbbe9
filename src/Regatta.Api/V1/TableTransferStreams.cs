using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Server;

namespace Regatta.Api.V1;

internal static class TableTransferStreams
{
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromMinutes(10);
    private static readonly ServerError IdleTimeoutError = new(ErrorKind.Aborted,
        $"the table transfer was aborted, because the client sent nothing for {IdleTimeout.TotalMinutes} minutes; restart the transfer");

    /// <summary>
    /// Runs a backup, restore or import call. Cancels it if the node shuts down, and converts I/O and data errors to server errors.
    /// </summary>
    public static Task RunTransferAsync(
        this StreamShutdownCanceller streams, ServerCallContext context, Func<CancellationToken, Task> run) =>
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
                // Check for cancellation first, because a cancelled Raft proposal also throws IOException or TimeoutException.
                token.ThrowIfCancellationRequested();
                throw ServerError.Unavailable(e.Message).ToException();
            }
        });

    /// <summary>Waits for the client's next request, and aborts the transfer if none arrives in time.</summary>
    /// <returns>False if the client has ended its stream.</returns>
    public static async Task<bool> MoveNextOrTimeoutAsync<T>(
        this IAsyncStreamReader<T> requests, TimeProvider time, CancellationToken token)
    {
        using TimeLimit limit = new(IdleTimeout, time, token);
        try
        {
            return await requests.MoveNext(limit.Token);
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            throw IdleTimeoutError.ToException();
        }
    }
}
