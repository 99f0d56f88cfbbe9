using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Client;

// The part of CallRunner that runs server-streaming calls.
internal sealed partial class CallRunner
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
        Session? session = table is null ? null : SessionOf(table);
        if (table is not null)
            await Reviews.BeforeStreamAsync(_endpoints.Current, table, token);
        using CallTelemetry? observed = CallTelemetry.Begin();
        for (int attempts = 1; ; attempts++)
        {
            Attempt attempt = new(_endpoints.Current, session, session?.Token, observed);
            using CancellationTokenSource idle = new(Timeout.InfiniteTimeSpan, Clock);
            using CancellationTokenRegistration cancelled = token.Register(idle.Cancel);
            using AsyncServerStreamingCall<TReply> stream = call(
                attempt.Invoker, new CallOptions(Headers(attempt.Sent), cancellationToken: idle.Token));
            for (bool started = false; ; started = true)
            {
                Task<Step> next = NextAsync(stream, idle, attempt, started, mayFailOver: !started && attempts < _endpoints.Count, token);
                Step step = await (observed?.NoteAsync(next) ?? next);
                if (step == Step.Ended)
                {
                    Note(attempt, stream.GetTrailers());
                    if (table is not null)
                        await Reviews.AfterReadAsync(attempt.Node, table, stream.GetTrailers(), mayRepeat: false, token);
                    yield break;
                }
                if (step == Step.TryNext)
                    break;
                // Record the stream's revision in the session now, because the caller might not read to the end. Once is enough: all
                // messages of a stream have the same revision.
                if (!started)
                    Note(attempt, await stream.ResponseHeadersAsync);
                yield return stream.ResponseStream.Current;
            }
        }
    }

    /// <summary>
    /// The result of waiting for a stream's next message: a message arrived, the stream ended, or the call must be retried.
    /// </summary>
    private enum Step
    {
        Message,
        Ended,
        TryNext,
    }

    private async Task<Step> NextAsync<TReply>(
        AsyncServerStreamingCall<TReply> stream, CancellationTokenSource idle, Attempt attempt, bool hasStarted, bool mayFailOver,
        CancellationToken token)
    {
        try
        {
            // Run the timer only while waiting for a message, so that a slow consumer does not cause a timeout.
            idle.CancelAfter(options.Timeout);
            bool more = await stream.ResponseStream.MoveNext(idle.Token);
            idle.CancelAfter(Timeout.InfiniteTimeSpan);
            return more ? Step.Message : Step.Ended;
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
        {
            throw new OperationCanceledException(e.Message, e, token);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && idle.IsCancellationRequested)
        {
            RpcException late = new(new Status(StatusCode.DeadlineExceeded, ""));
            Leave(attempt, late);
            throw FailureOf(attempt, late, isWrite: false);
        }
        catch (RpcException e) when (mayFailOver && MayMoveOn(e, isWrite: false))
        {
            Leave(attempt, e);
            return Step.TryNext;
        }
        catch (RpcException e)
        {
            if (mayFailOver && await Reviews.AfterRefusalAsync(attempt.Node, e, token))
                return Step.TryNext;
            NoteFailure(attempt, e);
            return !hasStarted && RestartsSession(attempt, e) ? Step.TryNext : throw FailureOf(attempt, e, isWrite: false);
        }
    }
}
