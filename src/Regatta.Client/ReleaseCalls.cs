using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Releases service, which rolls out changes to one ring of sites at a time. Throws the same exceptions as
/// <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class ReleaseCalls
{
    private readonly FailoverCallRunner _runner;

    internal ReleaseCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Turns on staged releases for a table, or replaces its release plan.</summary>
    public Task<ReleaseStatus> InitAsync(InitReleasesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).InitAsync(request, options), token);

    /// <summary>Turns off staged releases for a table, and deletes its draft.</summary>
    public Task<RemoveReleasesResponse> RemoveAsync(RemoveReleasesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).RemoveAsync(request, options), token);

    /// <summary>Gets one page of a diff: the unreleased changes, or the changes that a release or rollback makes.</summary>
    public Task<ReleaseDiff> DiffAsync(ReleaseDiffRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).DiffAsync(request, options), token);

    /// <summary>Starts a release, which delivers the changes in the table's draft to the first ring.</summary>
    public Task<ReleaseStatus> StartAsync(StartReleaseRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).StartAsync(request, options), token);

    /// <summary>Rolls back by releasing an earlier release's content again. Replaces any release in progress. Safe to repeat.</summary>
    public Task<ReleaseStatus> RollbackAsync(RollbackRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).RollbackAsync(request, options), token);

    /// <summary>Approves the release for the next ring. The release advances once it has passed the current ring's checks.</summary>
    public Task<ReleaseStatus> ApproveAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).ApproveAsync(request, options), token);

    /// <summary>Marks the release as having passed the current ring, skipping that ring's checks and remaining bake time.</summary>
    public Task<ReleaseStatus> PromoteAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).PromoteAsync(request, options), token);

    /// <summary>Keeps the release from advancing.</summary>
    public Task<ReleaseStatus> PauseAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).PauseAsync(request, options), token);

    /// <summary>
    /// Resumes a release that was paused or interrupted, for example by a promotion. If the release is instead waiting for client
    /// applications that have gone missing, it continues without them.
    /// </summary>
    public Task<ReleaseStatus> ResumeAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).ResumeAsync(request, options), token);

    /// <summary>Aborts the release in progress, and reverts its changes at every site that it has reached.</summary>
    public Task<ReleaseStatus> AbortAsync(ReleaseStepRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).AbortAsync(request, options), token);

    /// <summary>
    /// Applies a hotfix: writes keys to the draft and to all sites at once, bypassing the staged rollout. Releases cannot change these keys
    /// until a later call lifts the hotfix.
    /// </summary>
    public Task<ReleaseStatus> HotfixAsync(HotfixRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Releases.ReleasesClient(invoker).HotfixAsync(request, options), token);

    /// <summary>Gets the status of a table's staged releases, as known to the site that answers.</summary>
    public Task<ReleaseStatus> StatusAsync(ReleaseStatusRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).StatusAsync(request, options), token);

    /// <summary>
    /// Reports that the application accepts or rejects a revision that it has read. Safe to repeat, and harmless on a table without staged
    /// releases.
    /// </summary>
    public Task<AcknowledgeResponse> AcknowledgeAsync(AcknowledgeRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Releases.ReleasesClient(invoker).AcknowledgeAsync(request, options), token);
}
