using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Server;

namespace Regatta.Api.V1;

/// <summary>The time limit and the error handling of the calls that copy and restore tables.</summary>
internal static class BackupStreams
{
    private static readonly TimeSpan LongestPause = TimeSpan.FromMinutes(10);
    private static readonly ServerError Silent = new(ErrorKind.Aborted,
        $"the client has sent nothing for {LongestPause.TotalMinutes} minutes: others need the copy's place; start again");

    /// <summary>Reads the next request, unless the client is silent for too long.</summary>
    public static async Task<bool> MovesOnAsync<T>(IAsyncStreamReader<T> requests, CancellationToken token)
    {
        using CancellationTokenSource limit = CancellationTokenSource.CreateLinkedTokenSource(token);
        limit.CancelAfter(LongestPause);
        try
        {
            return await requests.MoveNext(limit.Token);
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            throw Silent.ToException();
        }
    }

    /// <summary>Runs a call, and converts the errors of damaged data and of disks.</summary>
    public static async Task RunAsync(OpenStreams streams, ServerCallContext context, Func<CancellationToken, Task> run)
    {
        await streams.RunAsync(context, async token =>
        {
            try
            {
                await run(token);
            }
            catch (InvalidDataException e)
            {
                throw ServerError.Invalid(e.Message).ToException();
            }
            catch (Exception e) when (e is IOException or TimeoutException && !token.IsCancellationRequested)
            {
                throw ServerError.Unavailable(e.Message).ToException();
            }
        });
    }
}
