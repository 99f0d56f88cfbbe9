using System.Globalization;
using Grpc.Core;
using Grpc.Health.V1;
using Regatta.Protocol.Channels;
using Regatta.Server.Health;
using Regatta.Server.Health.Checks;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Api.Transport;

/// <summary>
/// Implements the standard gRPC health check (grpc.health.v1). Reports the node's readiness if the request's <c>service</c> field is empty
/// or names a gRPC service. Reports a table's readiness and lag if the field names a table.
/// </summary>
internal sealed class HealthService(NodeReadiness readiness, HealthRequestHandler check, TimeProvider time) : Health.HealthBase
{
    // How often Watch polls. Raft groups do not signal changes in their health, and a check costs only a few memory reads.
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(250);

    private static readonly HashSet<string> NodeServiceNames =
        ["", "regatta.v1.KV", "regatta.v1.Cluster", "regatta.v1.Tables", "regatta.v1ext.Site"];

    private volatile PolledReadiness? _lastPoll;

    public override async Task<HealthCheckResponse> Check(HealthCheckRequest request, ServerCallContext context)
    {
        await CallMemoryTracker.Of(context).Connection.WaitForHealthCheckAsync(context.CancellationToken);
        HealthCheckResponse.Types.ServingStatus status = GetStatus(request.Service, isPoll: false);
        if (check.GetLagScore(IncomingGrpcCall.Of(context), request.Service) is { } lag)
            context.ResponseTrailers.Add(
                EndpointSelector.LagTrailerName, ReadFreshnessGate.CeilingMs(lag).ToString(CultureInfo.InvariantCulture));
        if (status == HealthCheckResponse.Types.ServingStatus.ServiceUnknown)
            throw new RpcException(new Status(StatusCode.NotFound, $"'{request.Service}' is neither a table nor a service of this node"));
        return new HealthCheckResponse { Status = status };
    }

    public override async Task Watch(
        HealthCheckRequest request, IServerStreamWriter<HealthCheckResponse> responseStream, ServerCallContext context)
    {
        CancellationToken cancellationToken = context.CancellationToken;
        await CallMemoryTracker.Of(context).Connection.WaitForHealthCheckAsync(cancellationToken);
        using PeriodicTimer timer = new(PollInterval, time);
        HealthCheckResponse.Types.ServingStatus? lastStatus = null;
        do
        {
            HealthCheckResponse.Types.ServingStatus status = GetStatus(request.Service, isPoll: lastStatus is not null);
            if (status != lastStatus)
                await responseStream.WriteAsync(new HealthCheckResponse { Status = status }, cancellationToken);
            lastStatus = status;
        }
        while (!readiness.IsStopping && await timer.WaitForNextTickAsync(cancellationToken));
    }

    private HealthCheckResponse.Types.ServingStatus GetStatus(string name, bool isPoll)
    {
        bool? isReady = readiness.IsReady(name);
        if (isReady is null && NodeServiceNames.Contains(name))
            isReady = IsNodeReady(isPoll);
        return isReady switch
        {
            null => HealthCheckResponse.Types.ServingStatus.ServiceUnknown,
            true => HealthCheckResponse.Types.ServingStatus.Serving,
            false => HealthCheckResponse.Types.ServingStatus.NotServing,
        };
    }

    /// <summary>The node's readiness visits all tables, so the polls of all Watch streams share a recent result.</summary>
    private bool IsNodeReady(bool isPoll)
    {
        if (readiness.IsStopping)
            return false;
        if (isPoll && _lastPoll is { } last && time.GetElapsedTime(last.At) < PollInterval / 2)
            return last.IsReady;
        PolledReadiness result = new(readiness.GetNotReadyReasons().Count == 0, time.GetTimestamp());
        _lastPoll = result;
        return result.IsReady;
    }

    private sealed record PolledReadiness(bool IsReady, long At);
}
