using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Client for the Cluster service: the answering node's status and its site's members. Throws the same exceptions as
/// <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class ClusterCalls
{
    private readonly FailoverCallRunner _runner;

    internal ClusterCalls(FailoverCallRunner runner) => _runner = runner;

    public Task<MemberListResponse> MembersAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Cluster.ClusterClient(invoker).MemberListAsync(new(), options), token);

    /// <summary>Gets the status of the node that answers.</summary>
    /// <param name="config">Whether to include the node's effective settings.</param>
    /// <param name="token">Cancels the call.</param>
    public Task<StatusResponse> StatusAsync(bool config, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Cluster.ClusterClient(invoker).StatusAsync(new() { Config = config }, options), token);

    /// <summary>Gets the status of the node that answers, with its settings, metrics and recent log.</summary>
    internal Task<StatusResponse> GetDiagnosticsAsync(CancellationToken token)
    {
        StatusRequest request = new() { Config = true, Diagnostics = true };
        return _runner.ReadAsync((invoker, options) => new Cluster.ClusterClient(invoker).StatusAsync(request, options), token);
    }
}
