using System.Diagnostics;
using System.Globalization;
using Google.Protobuf;
using Google.Protobuf.WellKnownTypes;
using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Checks whether another endpoint serves a table better than the one in use; see <see cref="EndpointSelector"/>. All reads and watches of
/// a table share their reviews. Thread-safe.
/// </summary>
/// <remarks>
/// It asks with gRPC's health check. A trial read or watch would count as a reader of a staged release, and then as a crashed one.
/// </remarks>
/// <param name="getHeaders">Takes a session token, or null.</param>
internal sealed class EndpointHealthChecker(
    ChannelSet endpoints, Func<ByteString, Session?> getSession, Func<string?, Metadata?> getHeaders, TimeProvider time)
{
    private const int ServingStatus = 1;

    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(2);

    // How long a client's first read of a table waits for the review.
    private static readonly TimeSpan FirstReadCheckTimeout = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan AssumedLagWhenNotReady = TimeSpan.FromDays(1);

    // The messages of grpc.health.v1 have the same encodings as these.
    private static readonly Method<BytesValue, Int32Value> HealthCheckMethod = new(
        MethodType.Unary, "grpc.health.v1.Health", "Check", CreateMarshaller(BytesValue.Parser), CreateMarshaller(Int32Value.Parser));

    private readonly EndpointSelector _selector = new(endpoints, EndpointSelector.StaleLagThreshold, time);
    private readonly Dictionary<(Uri, ByteString), (Task<bool> Result, long StartedAt)> _checksByNodeAndTable = [];

    /// <inheritdoc cref="ChannelSet.BeginWaitingCall"/>
    public ReconnectingHandler.WaitingCall? BeginWaitingCall(ChannelRoute node) => endpoints.BeginWaitingCall(node);

    /// <summary>Completes when a waiting call should move to another endpoint. Sends nothing if there is only one.</summary>
    public async Task WaitForFailoverAsync(ChannelRoute node, ByteString table, CancellationToken token)
    {
        // Any healthy node has this revision by the first review. It need not have the session's later ones yet.
        string? sessionToken = getSession(table)?.Token;
        do
            await Task.Delay(endpoints.Count > 1 ? CheckInterval : Timeout.InfiniteTimeSpan, time, token).ConfigureAwait(false);
        while (!await GetOrStartCheckAsync(node, table, out _, sessionToken).WaitAsync(token).ConfigureAwait(false));
    }

    /// <summary>
    /// Starts a review if a read was stale. Only the first such read waits for the result, because a command makes no second one. Others
    /// must not, or dead endpoints would slow down every read at a site that is cut off.
    /// </summary>
    /// <returns>True if the read should be repeated at a better endpoint.</returns>
    public async ValueTask<bool> CheckAfterReadAsync(
        ChannelRoute node, ByteString table, Metadata trailers, bool canRetry, CancellationToken token)
    {
        if (endpoints.Count < 2 || Provenance.FromTrailers(trailers) is not { } provenance
            || provenance.Staleness <= EndpointSelector.StaleLagThreshold)
            return false;
        Task<bool> check = GetOrStartCheckAsync(node, table, out bool isFirst);
        return isFirst && canRetry && await HasFailedOverAsync(check, token).ConfigureAwait(false);
    }

    /// <summary>Reviews the node before its first streamed read of a table, because its staleness comes only at the end.</summary>
    public Task CheckBeforeStreamAsync(ChannelRoute node, ByteString table, CancellationToken token)
    {
        lock (_checksByNodeAndTable)
        {
            if (endpoints.Count < 2 || _checksByNodeAndTable.ContainsKey((node.Address, table)))
                return Task.CompletedTask;
        }

        return HasFailedOverAsync(GetOrStartCheckAsync(node, table, out _), token);
    }

    /// <summary>
    /// Reviews a node that has refused a call. One that is not ready may lack a new table, token or rule, so its word is not final.
    /// </summary>
    /// <returns>True if the call should be repeated, because another endpoint is ready and this one is not.</returns>
    public async ValueTask<bool> CheckAfterErrorAsync(ChannelRoute node, RpcException error, CancellationToken token) =>
        endpoints.Count > 1
        && error.StatusCode
            is StatusCode.NotFound or StatusCode.Unauthenticated or StatusCode.PermissionDenied or StatusCode.FailedPrecondition
        && await HasFailedOverAsync(GetOrStartCheckAsync(node, table: ByteString.Empty, out _), token).ConfigureAwait(false)
        && endpoints.Current.Address != node.Address;

    private static Marshaller<T> CreateMarshaller<T>(MessageParser<T> parser)
        where T : IMessage<T> => Marshallers.Create(static message => message.ToByteArray(), parser.ParseFrom);

    private async Task<bool> HasFailedOverAsync(Task<bool> check, CancellationToken token)
    {
        await ((Task)check).WaitAsync(FirstReadCheckTimeout, time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return check.IsCompletedSuccessfully && await check.ConfigureAwait(false);
    }

    /// <param name="table">Empty to compare the nodes by their readiness.</param>
    /// <param name="sessionToken">A node that lacks its revision counts as stale.</param>
    private Task<bool> GetOrStartCheckAsync(ChannelRoute node, ByteString table, out bool isFirst, string? sessionToken = null)
    {
        lock (_checksByNodeAndTable)
        {
            isFirst = !_checksByNodeAndTable.TryGetValue((node.Address, table), out (Task<bool> Result, long StartedAt) last);
            if (!isFirst && (!last.Result.IsCompleted || time.GetElapsedTime(last.StartedAt) < CheckInterval / 2))
                return last.Result;
            Task<bool> check = Task.Run(() => TryFailOverAsync(node, table, sessionToken));
            _checksByNodeAndTable[(node.Address, table)] = (check, time.GetTimestamp());
            return check;
        }
    }

    private async Task<bool> TryFailOverAsync(ChannelRoute node, ByteString table, string? sessionToken)
    {
        // A review is shared, so it does not belong to the trace of the call that started it.
        Activity.Current = null;
        bool hasFailedOver = await _selector.TrySwitchAsync(
            node, (target, token) => ProbeLagAsync(target, table, sessionToken, isCurrent: target == node, token), CancellationToken.None)
            .ConfigureAwait(false);
        if (hasFailedOver)
            ClientTelemetry.RecordFailover(node, new RpcException(new Status(StatusCode.Unavailable, "the node is stale or silent")));
        return hasFailedOver;
    }

    private async Task<TimeSpan?> ProbeLagAsync(
        ChannelRoute node, ByteString table, string? sessionToken, bool isCurrent, CancellationToken token)
    {
        SocketReadCounter activity = endpoints.GetReadCounter(node.Address);
        long readCount = activity.ReadCount;
        using AsyncUnaryCall<Int32Value> call =
            node.Invoker.AsyncUnaryCall(
                HealthCheckMethod, host: null, new CallOptions(getHeaders(sessionToken), cancellationToken: token),
                new() { Value = table });
        Task response = call.ResponseAsync;
        await response.WaitAsync(EndpointSelector.MinLagGainToSwitch, time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        // On a thin link the answer can be queued after a large message. Leaving would only start that message again.
        if (isCurrent && !response.IsCompleted && activity.ReadCount != readCount)
            return null;
        try
        {
            await response.ConfigureAwait(false);
        }
        catch (RpcException e) when (isCurrent && e.StatusCode != StatusCode.Cancelled && !RpcErrors.IsUnavailable(e))
        {
            // The node works, but it or a proxy does not serve this check.
            return null;
        }

        if (table.IsEmpty)
        {
            if ((await call.ResponseAsync.ConfigureAwait(false)).Value == ServingStatus)
                return TimeSpan.Zero;
            return AssumedLagWhenNotReady;
        }

        if (!long.TryParse(call.GetTrailers().GetValue(EndpointSelector.LagTrailerName), CultureInfo.InvariantCulture, out long lag))
            return null;
        return TimeSpan.FromMilliseconds(lag);
    }
}
