using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Access service: manages access rules and tokens. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class AccessCalls
{
    private readonly CallRunner _runner;

    internal AccessCalls(CallRunner runner) => _runner = runner;

    /// <summary>Adds a rule, or replaces the rights of the one with the same who, tables and prefix.</summary>
    public Task<AccessChanged> GrantAsync(AccessRule rule, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).GrantAsync(rule, options), token);

    /// <summary>Removes the rule with that who, tables and prefix.</summary>
    public Task<AccessChanged> RevokeAsync(AccessRule rule, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).RevokeAsync(rule, options), token);

    public Task<ListAccessResponse> ListAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Access.AccessClient(invoker).ListAsync(new(), options), token);

    /// <summary>How to sign in by OpenID Connect, and who this client is.</summary>
    internal Task<SignInInfo> GetSignInAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Access.AccessClient(invoker).GetSignInAsync(new(), options), token);

    /// <summary>Limits sites to some tables. They erase their copies of all others.</summary>
    public Task<SiteChange> SetPlacementAsync(SetPlacementRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).SetPlacementAsync(request, options), token);

    /// <summary>Removes a placement, or lets a forgotten site return.</summary>
    public Task<SiteChange> UnsetPlacementAsync(UnsetPlacementRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).UnsetPlacementAsync(request, options), token);

    /// <summary>Removes a site that is gone for good, and its rights.</summary>
    public Task<SiteChange> ForgetSiteAsync(ForgetSiteRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).ForgetSiteAsync(request, options), token);

    /// <summary>Which sites are limited to which tables.</summary>
    public Task<ListPlacementsResponse> ListPlacementsAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Access.AccessClient(invoker).ListPlacementsAsync(new(), options), token);

    /// <summary>Creates a token that identifies its bearer as <paramref name="who"/>. It cannot be read again later.</summary>
    public async Task<string> CreateTokenAsync(string who, CancellationToken token) =>
        (await _runner.WriteAsync(
            (invoker, options) => new Access.AccessClient(invoker).CreateTokenAsync(new() { Who = who }, options), token)).Token;

    /// <summary>Creates a join token for each node of a new site. They cannot be read again later.</summary>
    public Task<InviteResponse> InviteAsync(InviteRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).InviteAsync(request, options), token);

    public Task<AccessChanged> DeleteTokensAsync(string who, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).DeleteTokensAsync(new() { Who = who }, options), token);
}
