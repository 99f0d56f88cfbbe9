using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Client;

// The part of FailoverCallRunner that runs server-streaming calls.
internal sealed partial class FailoverCallRunner
{
    public IAsyncEnumerable<TReply> StreamAsync<TReply>(StreamingCall<TReply> call, CancellationToken token) =>
        StreamAsync(table: null, call, token);

    /// <summary>
    /// Runs a server-streaming call. Fails over to another node only before the first message. A later failure is an error, because another
    /// node could continue at a different revision.
    /// </summary>
    /// <param name="table">The table whose keys the call reads in a session, or null.</param>
    public async IAsyncEnumerable<TReply> StreamAsync<TReply>(
        ByteString? table, StreamingCall<TReply> call, [EnumeratorCancellation] CancellationToken token)
    {
        Session? session = table is null ? null : GetSession(table);
        if (table is not null)
            await HealthChecker.CheckBeforeStreamAsync(_channels.Current, table, token).ConfigureAwait(false);
        using CallTelemetry? telemetry = CallTelemetry.Begin();
        EndpointRound round = BeginRound();
        while (true)
        {
            CallAttempt attempt = new(_channels.Current, session, session?.Token, telemetry);
            using CancellationTokenSource idleTimeout = new(Timeout.InfiniteTimeSpan, Clock);
            using CancellationTokenRegistration registration = token.Register(idleTimeout.Cancel);
            using StreamTokenRenewer? renewer = StartRenewer(attempt.Node);
            CallOptions callOptions = new(GetStreamHeaders(attempt.SentSessionToken, renewer), cancellationToken: idleTimeout.Token);
            using AsyncServerStreamingCall<TReply> stream = call(attempt.Invoker, callOptions);
            for (bool hasStarted = false; ; hasStarted = true)
            {
                Task<StreamReadOutcome> next = ReadNextAsync(stream, idleTimeout, attempt, hasStarted, round, token);
                StreamReadOutcome result = await (telemetry?.AwaitAndRecordErrorAsync(next) ?? next).ConfigureAwait(false);
                if (result == StreamReadOutcome.Ended)
                {
                    RecordTrailers(attempt, stream.GetTrailers());
                    if (table is not null)
                        await HealthChecker.CheckAfterReadAsync(attempt.Node, table, stream.GetTrailers(), canRetry: false, token)
                            .ConfigureAwait(false);
                    yield break;
                }
                if (result == StreamReadOutcome.Retry)
                    break;
                // Record the stream's revision in the session now, because the caller might not read to the end. Once is enough: all
                // messages of a stream have the same revision.
                if (!hasStarted)
                    RecordTrailers(attempt, await stream.ResponseHeadersAsync.ConfigureAwait(false));
                yield return stream.ResponseStream.Current;
            }
        }
    }

    /// <summary>
    /// The result of waiting for a stream's next message: a message arrived, the stream ended, or the call must be retried.
    /// </summary>
    private enum StreamReadOutcome
    {
        Message,
        Ended,
        Retry,
    }

    private async Task<StreamReadOutcome> ReadNextAsync<TReply>(
        AsyncServerStreamingCall<TReply> stream, CancellationTokenSource idleTimeout, CallAttempt attempt, bool hasStarted,
        EndpointRound round, CancellationToken token)
    {
        try
        {
            // Run the timer only while waiting for a message, so that a slow consumer does not cause a timeout.
            idleTimeout.CancelAfter(options.Timeout);
            bool hasMessage = await stream.ResponseStream.MoveNext(idleTimeout.Token).ConfigureAwait(false);
            idleTimeout.CancelAfter(Timeout.InfiniteTimeSpan);
            return hasMessage ? StreamReadOutcome.Message : StreamReadOutcome.Ended;
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
        {
            throw new OperationCanceledException(e.Message, e, token);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && idleTimeout.IsCancellationRequested)
        {
            RpcException timeoutError = new(new Status(StatusCode.DeadlineExceeded, ""));
            FailOver(attempt, timeoutError);
            throw ToException(attempt, timeoutError, isWrite: false);
        }
        catch (RpcException e)
        {
            if (!hasStarted && CanFailOver(e, isWrite: false) && await round.TryAdvanceAsync(e, token).ConfigureAwait(false))
            {
                FailOver(attempt, e);
                return StreamReadOutcome.Retry;
            }

            if (!hasStarted && round.HasNextEndpoint && await HealthChecker.CheckAfterErrorAsync(attempt.Node, e, token)
                .ConfigureAwait(false))
            {
                round.Advance();
                return StreamReadOutcome.Retry;
            }

            RecordFailure(attempt, e);
            if (!hasStarted && TryRestartSession(attempt, e))
                return StreamReadOutcome.Retry;
            throw ToException(attempt, round.ChooseError(e), isWrite: false);
        }
    }
}
