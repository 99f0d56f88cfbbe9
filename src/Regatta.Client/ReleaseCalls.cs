using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Releases service, which brings changes to one group of sites at a time. Throws the same exceptions as
/// <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class ReleaseCalls
{
    private readonly CallRunner _runner;

    internal ReleaseCalls(CallRunner runner) => _runner = runner;

    /// <summary>Stages a table, or replaces its plan.</summary>
    public Task<ReleaseStatus> InitAsync(InitReleasesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).InitAsync(request, options), token);

    /// <summary>Makes a staged table an ordinary one again, and deletes its draft.</summary>
    public Task<RemoveReleasesResponse> RemoveAsync(RemoveReleasesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).RemoveAsync(request, options), token);

    /// <summary>One page of the changes in the draft, a release or a rollback.</summary>
    public Task<ReleaseDiff> DiffAsync(ReleaseDiffRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).DiffAsync(request, options), token);

    /// <summary>Releases the draft's content to the first ring.</summary>
    public Task<ReleaseStatus> StartAsync(StartReleaseRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).StartAsync(request, options), token);

    /// <summary>Starts a release of an earlier release's content, in place of any release in progress. Safe to repeat.</summary>
    public Task<ReleaseStatus> RollbackAsync(RollbackRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).RollbackAsync(request, options), token);

    /// <summary>Allows the release into the next ring, once its current ring has passed.</summary>
    public Task<ReleaseStatus> ApproveAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).ApproveAsync(request, options), token);

    /// <summary>Passes the current ring, whatever the evidence says.</summary>
    public Task<ReleaseStatus> PromoteAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).PromoteAsync(request, options), token);

    /// <summary>Keeps the release from advancing.</summary>
    public Task<ReleaseStatus> PauseAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).PauseAsync(request, options), token);

    /// <summary>Continues a release that is paused, interrupted, or held by missing readers.</summary>
    public Task<ReleaseStatus> ResumeAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).ResumeAsync(request, options), token);

    /// <summary>Takes the release back in every ring.</summary>
    public Task<ReleaseStatus> AbortAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).AbortAsync(request, options), token);

    /// <summary>Writes keys to the draft and all rings at once, or lifts such hotfixes.</summary>
    public Task<ReleaseStatus> HotfixAsync(HotfixRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).HotfixAsync(request, options), token);

    /// <summary>The state of a staged table, as far as the site knows it.</summary>
    public Task<ReleaseStatus> StatusAsync(ReleaseStatusRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).StatusAsync(request, options), token);

    /// <summary>Accepts or rejects a revision that the application has read. Safe to repeat, and harmless on any table.</summary>
    public Task<AcknowledgeResponse> AcknowledgeAsync(AcknowledgeRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).AcknowledgeAsync(request, options), token);
}
