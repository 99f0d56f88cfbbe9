using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Access service: manages access rules and tokens. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class AccessCalls
{
    private readonly FailoverCallRunner _runner;

    internal AccessCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Adds an access rule, or replaces the rights of an existing rule with the same identity, tables and prefix.</summary>
    public Task<AccessChanged> GrantAsync(AccessRule rule, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).GrantAsync(rule, options), token);

    /// <summary>Removes the access rule with the given identity, tables and prefix.</summary>
    public Task<AccessChanged> RevokeAsync(AccessRule rule, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).RevokeAsync(rule, options), token);

    public Task<ListAccessResponse> ListAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Access.AccessClient(invoker).ListAsync(new(), options), token);

    /// <summary>Gets the node's OpenID Connect settings, and this client's identity as the node sees it.</summary>
    internal Task<SignInInfo> GetSignInAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Access.AccessClient(invoker).GetSignInAsync(new(), options), token);

    /// <summary>Restricts which tables the given sites store. Those sites erase their copies of all other tables.</summary>
    public Task<SiteChange> SetPlacementAsync(SetPlacementRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).SetPlacementAsync(request, options), token);

    /// <summary>Removes a restriction on which tables sites store, or readmits a site removed with <c>ForgetSiteAsync</c>.</summary>
    public Task<SiteChange> UnsetPlacementAsync(UnsetPlacementRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).UnsetPlacementAsync(request, options), token);

    /// <summary>Removes a site that is permanently gone, and revokes its access rights.</summary>
    public Task<SiteChange> ForgetSiteAsync(ForgetSiteRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).ForgetSiteAsync(request, options), token);

    /// <summary>Lets joined sites connect again after the leader site was rebuilt from a backup.</summary>
    public Task<SiteChange> AdmitSitesAsync(AdmitSitesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).AdmitSitesAsync(request, options), token);

    /// <summary>Lists the placement rules, which restrict the tables that each site stores.</summary>
    public Task<ListPlacementsResponse> ListPlacementsAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Access.AccessClient(invoker).ListPlacementsAsync(new(), options), token);

    /// <summary>
    /// Creates a bearer token for the identity <paramref name="who"/>. Save the token, because it cannot be retrieved later.
    /// </summary>
    public async Task<string> CreateTokenAsync(string who, CancellationToken token) =>
        (await _runner.WriteAsync(
            (invoker, options) => new Access.AccessClient(invoker).CreateTokenAsync(new() { Who = who }, options), token)
            .ConfigureAwait(false)).Token;

    /// <summary>Creates a bearer token that expires after <paramref name="ttl"/>, which is from 1 ms to 3650 days.</summary>
    public async Task<string> CreateTokenAsync(string who, TimeSpan ttl, CancellationToken token)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(ttl, TimeSpan.FromMilliseconds(1));
        CreateTokenRequest request = new() { Who = who, TtlMs = (ulong)ttl.TotalMilliseconds };
        CreateTokenResponse response =
            await _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).CreateTokenAsync(request, options), token)
                .ConfigureAwait(false);
        return response.Token;
    }

    /// <summary>Makes all nodes refuse every certificate with the given key, for good.</summary>
    public Task<AccessChanged> RevokeKeyAsync(RevokeKeyRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).RevokeKeyAsync(request, options), token);

    /// <summary>Creates a join token for each node of a new site. Save the tokens, because they cannot be retrieved later.</summary>
    public Task<InviteResponse> InviteAsync(InviteRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).InviteAsync(request, options), token);

    /// <summary>Deletes one token, by the id that <see cref="ListAsync"/> shows. The identity's other tokens stay valid.</summary>
    public Task<AccessChanged> DeleteTokenAsync(string id, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).DeleteTokensAsync(new() { Id = id }, options), token);

    public Task<AccessChanged> DeleteTokensAsync(string who, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Access.AccessClient(invoker).DeleteTokensAsync(new() { Who = who }, options), token);
}
