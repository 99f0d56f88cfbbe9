using System.Diagnostics;
using System.Globalization;
using Google.Protobuf;
using Google.Protobuf.WellKnownTypes;
using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Checks whether another endpoint serves a table better than the one in use; see <see cref="EndpointChoice"/>. All reads and watches of a
/// table share their reviews. Thread-safe.
/// </summary>
/// <remarks>
/// It asks with gRPC's health check. A trial read or watch would count as a reader of a staged release, and then as a crashed one.
/// </remarks>
internal sealed class EndpointReviews(ChannelSet endpoints, Func<Metadata?> headers, TimeProvider time)
{
    private const int Serving = 1;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(2);

    // How long a client's first read of a table waits for the review.
    private static readonly TimeSpan FirstReadTimeout = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan UnreadyLag = TimeSpan.FromDays(1);

    // The messages of grpc.health.v1 have the same encodings as these.
    private static readonly Method<BytesValue, Int32Value> Check = new(
        MethodType.Unary, "grpc.health.v1.Health", "Check", MarshallerOf(BytesValue.Parser), MarshallerOf(Int32Value.Parser));

    private readonly EndpointChoice _choice = new(endpoints, EndpointChoice.MaxLag, time);
    private readonly Dictionary<(Uri, ByteString), (Task<bool> Result, long Began)> _reviews = [];

    /// <summary>Completes when a waiting call should move to another endpoint. Sends nothing if there is only one.</summary>
    public async Task UntilOutrankedAsync(ChannelRoute node, ByteString table, CancellationToken token)
    {
        do
            await Task.Delay(endpoints.Count > 1 ? Interval : Timeout.InfiniteTimeSpan, time, token);
        while (!await ReviewAsync(node, table, out _).WaitAsync(token));
    }

    /// <summary>
    /// Starts a review if a read was stale. Only the first such read waits for the result, because a command makes no second one. Others
    /// must not, or dead endpoints would slow down every read at a site that is cut off.
    /// </summary>
    /// <returns>True if the read should be repeated at a better endpoint.</returns>
    public async ValueTask<bool> AfterReadAsync(
        ChannelRoute node, ByteString table, Metadata trailers, bool mayRepeat, CancellationToken token)
    {
        if (endpoints.Count < 2 || Provenance.Of(trailers) is not { } read || read.Staleness <= EndpointChoice.MaxLag)
            return false;
        Task<bool> review = ReviewAsync(node, table, out bool isFirst);
        return isFirst && mayRepeat && await HasMovedAsync(review, token);
    }

    /// <summary>Reviews the node before its first streamed read of a table, because its staleness comes only at the end.</summary>
    public Task BeforeStreamAsync(ChannelRoute node, ByteString table, CancellationToken token)
    {
        lock (_reviews)
        {
            if (endpoints.Count < 2 || _reviews.ContainsKey((node.Address, table)))
                return Task.CompletedTask;
        }

        return HasMovedAsync(ReviewAsync(node, table, out _), token);
    }

    /// <summary>
    /// Reviews a node that has refused a call. One that is not ready may lack a new table, token or rule, so its word is not final.
    /// </summary>
    /// <returns>True if the call should be repeated, because another endpoint is ready and this one is not.</returns>
    public async ValueTask<bool> AfterRefusalAsync(ChannelRoute node, RpcException refusal, CancellationToken token) =>
        endpoints.Count > 1
        && refusal.StatusCode
            is StatusCode.NotFound or StatusCode.Unauthenticated or StatusCode.PermissionDenied or StatusCode.FailedPrecondition
        && await HasMovedAsync(ReviewAsync(node, table: ByteString.Empty, out _), token)
        && endpoints.Current.Address != node.Address;

    private static Marshaller<T> MarshallerOf<T>(MessageParser<T> parser)
        where T : IMessage<T> => Marshallers.Create(static message => message.ToByteArray(), parser.ParseFrom);

    private async Task<bool> HasMovedAsync(Task<bool> review, CancellationToken token)
    {
        await ((Task)review).WaitAsync(FirstReadTimeout, time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return review.IsCompletedSuccessfully && await review;
    }

    /// <param name="table">Empty to compare the nodes by their readiness.</param>
    private Task<bool> ReviewAsync(ChannelRoute node, ByteString table, out bool isFirst)
    {
        lock (_reviews)
        {
            isFirst = !_reviews.TryGetValue((node.Address, table), out (Task<bool> Result, long Began) last);
            if (!isFirst && (!last.Result.IsCompleted || time.GetElapsedTime(last.Began) < Interval / 2))
                return last.Result;
            Task<bool> review = Task.Run(() => RunAsync(node, table));
            _reviews[(node.Address, table)] = (review, time.GetTimestamp());
            return review;
        }
    }

    private async Task<bool> RunAsync(ChannelRoute node, ByteString table)
    {
        // A review is shared, so it does not belong to the trace of the call that started it.
        Activity.Current = null;
        bool hasMoved = await _choice.ReviewAsync(
            node, (asked, token) => LagAsync(asked, table, isInUse: asked == node, token), CancellationToken.None);
        if (hasMoved)
            ClientTelemetry.CountFailover(node, new RpcException(new Status(StatusCode.Unavailable, "the node is stale or silent")));
        return hasMoved;
    }

    private async Task<TimeSpan?> LagAsync(ChannelRoute node, ByteString table, bool isInUse, CancellationToken token)
    {
        ReadActivity activity = endpoints.ActivityOf(node.Address);
        long reads = activity.Reads;
        using AsyncUnaryCall<Int32Value> call =
            node.Invoker.AsyncUnaryCall(Check, host: null, new CallOptions(headers(), cancellationToken: token), new() { Value = table });
        Task response = call.ResponseAsync;
        await response.WaitAsync(EndpointChoice.Margin, time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        // On a thin link the answer can be queued after a large message. Leaving would only start that message again.
        if (isInUse && !response.IsCompleted && activity.Reads != reads)
            return null;
        try
        {
            await response;
        }
        catch (RpcException e) when (isInUse && e.StatusCode != StatusCode.Cancelled && !Failure.IsUnavailable(e))
        {
            // The node works, but it or a proxy does not serve this check.
            return null;
        }

        if (table.IsEmpty)
            return (await call.ResponseAsync).Value == Serving ? TimeSpan.Zero : UnreadyLag;
        return long.TryParse(call.GetTrailers().GetValue(EndpointChoice.LagTrailer), CultureInfo.InvariantCulture, out long lag)
            ? TimeSpan.FromMilliseconds(lag)
            : null;
    }
}
