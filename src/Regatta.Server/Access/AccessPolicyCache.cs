using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>
/// This node's cache of the access rules and tokens, reloaded after every change to the catalogue. A follower site that is cut off keeps
/// using the last known rules. Thread-safe.
/// </summary>
/// <param name="issuers">Verifies OpenID Connect ID tokens. Null if OpenID Connect is not configured.</param>
internal sealed partial class AccessPolicyCache(
    TableCatalogue catalogue, ServedTables served, TimeProvider time, ILogger<AccessPolicyCache> logger, OidcIssuerRegistry? issuers = null)
{
    /// <summary>How often to check for expired tokens. A stream stays open at most this long after its token expires.</summary>
    private static readonly TimeSpan TokenExpiryCheckInterval = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private readonly ConcurrentDictionary<string, bool> _seenTokenOwners = new();
    private volatile bool _hasReceivedRules;
    private AccessPolicy _policy = AccessPolicy.Unrestricted;

    public AccessPolicy Policy => _hasReceivedRules || TryLoadInitialRules() ? GetCurrentPolicy() : AccessPolicy.AwaitingRules;

    /// <summary>Raised when the rules, the tokens or the revoked keys change, or a token expires.</summary>
    public WakeAllSignal Changed { get; } = new();

    public Caller Identify(string token)
    {
        if (IdTokenVerifier.IsJwt(token))
        {
            if (issuers is null)
                return Caller.Refused("this node does not accept ID tokens, because access.oidc-issuer is not set");
            return Policy.AdmitSignedIn(issuers.Verify(token));
        }

        if (!Policy.TokensByHash.TryGetValue(AccessRecords.HashToken(token), out StoredToken? stored))
            return Caller.Refused("the token is unknown to this site: it may have been deleted");
        // The lookup takes no lock, unlike an addition.
        if (!_seenTokenOwners.ContainsKey(stored.Owner.Name))
            _seenTokenOwners.TryAdd(stored.Owner.Name, true);
        return stored.Identify(time);
    }

    /// <summary>Returns the tokens that will expire without a successor, and whether their owner has used a token at this node.</summary>
    public IEnumerable<(DateTimeOffset ExpiresAt, bool IsUsed)> GetTokenExpiries() =>
        Policy.LastTokens(time.GetUtcNow()).Select(token => (token.ExpiresAt!.Value, _seenTokenOwners.ContainsKey(token.Owner.Name)));

    /// <summary>Returns the identity in a certificate, or a refused caller if its key was revoked after the handshake.</summary>
    public Caller Identify(Caller certificateIdentity)
    {
        if (Volatile.Read(ref _policy).CheckKeyRevocation(certificateIdentity) is { } revoked)
            return Caller.Refused(revoked.Message);
        return certificateIdentity;
    }

    public SignInInfo GetSignInInfo(Caller caller) => new(issuers?.GetSignInInfo() ?? new())
    {
        Name = caller.Name,
        Groups = { caller.Groups },
        Problem = caller.RefusalReason ?? "",
        RightsTag = RightsTag.Of(Policy, caller),
    };

    /// <summary>
    /// Returns why the given site is not allowed to become the leader site, or null if it is allowed. Always returns null at a new follower
    /// site that has not received the rules yet, because such a site trusts the nodes in its configuration. A site that catches up
    /// after the loss of its Raft log uses the rules that it has.
    /// </summary>
    public ServerError? CheckPromoteRight(Caller site)
    {
        AccessPolicy policy = served.HadCatalogueBeforeResync ? GetCurrentPolicy() : Policy;
        if (policy == AccessPolicy.AwaitingRules)
            return null;
        RequiredAccess promote = RequiredAccess.OfCallingSite(AccessRights.Promote);
        if (policy.CheckAccess(site, promote) is { } refusal)
            return refusal;
        return site.IsAuthenticated ? AccessPolicy.CheckPlacement(policy.FindPlacement(site), promote) : null;
    }

    /// <summary>Call it once before the node starts serving requests.</summary>
    /// <exception cref="InvalidDataException">The stored rules cannot be read.</exception>
    public void Load()
    {
        // Read under the lock, so that an older policy cannot overwrite a newer one.
        lock (_gate)
        {
            SiteEpoch epoch = catalogue.Epoch;
            Publish(catalogue.Read(AccessRecords.Read) with { Epoch = epoch });
        }
    }

    /// <summary>
    /// Reloads the rules after each catalogue change, until cancelled. Fails if the new rules cannot be read, because the cached rules
    /// might grant rights that have been revoked.
    /// </summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        while (await catalogue.TryWaitForChangeAsync(Volatile.Read(ref _policy).Version, cancellationToken))
            Load();
    }

    /// <summary>Makes all open streams check access again when an ID token becomes invalid. Runs until cancelled.</summary>
    public Task RunIdTokenExpiryChecksAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(
        _ =>
        {
            if (issuers?.EvictExpired() == true)
                ReauthorizeStreams();
            return Task.CompletedTask;
        },
        TokenExpiryCheckInterval, time, logger, cancellationToken);

    /// <summary>Makes all open streams check access again when one of Regatta's own tokens expires. Runs until cancelled.</summary>
    public Task RunStoredTokenExpiryChecksAsync(CancellationToken cancellationToken)
    {
        HashSet<string> expired = [];
        return WorkLoop.RunAsync(
            _ =>
            {
                DateTimeOffset now = time.GetUtcNow();
                StoredToken[] tokens =
                    [.. Volatile.Read(ref _policy).TokensByHash.Values.Where(static token => token.ExpiresAt is not null)];
                HashSet<string> previouslyExpired = expired;
                expired = [.. tokens.Where(token => token.ExpiresAt <= now).Select(static token => token.Hash)];
                if (!expired.IsSubsetOf(previouslyExpired))
                    ReauthorizeStreams();
                // Poll instead of waiting for the next expiry, because the time of day can jump.
                return Task.FromResult(tokens.Length > 0 ? TokenExpiryCheckInterval : TimeSpan.FromDays(1));
            },
            [Changed], time, logger, cancellationToken);
    }

    // Open streams check access again when the policy object changes, so replace it with a copy. The signal wakes the watches.
    private void ReauthorizeStreams()
    {
        lock (_gate)
            Volatile.Write(ref _policy, _policy with { });
        Changed.Raise();
    }

    /// <summary>
    /// Returns the cached policy. A policy without rules allows everything, so it is reloaded here if the catalogue has changed. Leaving
    /// that to <see cref="RunAsync"/> could briefly expose tables that were just restored together with their rules.
    /// </summary>
    private AccessPolicy GetCurrentPolicy()
    {
        AccessPolicy policy = Volatile.Read(ref _policy);
        if (!policy.Rules.IsEmpty || policy.Revision >= catalogue.Group.Reader.Revision)
            return policy;
        return TryLoad() ? Volatile.Read(ref _policy) : AccessPolicy.AwaitingRules;
    }

    /// <summary>Loads the rules if this node has received the catalogue by now. Returns whether the rules are loaded.</summary>
    private bool TryLoadInitialRules()
    {
        if (served.HasCatalogue && TryLoad())
            _hasReceivedRules = true;
        return _hasReceivedRules;
    }

    private bool TryLoad()
    {
        try
        {
            Load();
            return true;
        }
        catch (InvalidDataException)
        {
            // Safe to ignore: RunAsync reads the rules again, and stops the node if they are damaged.
            return false;
        }
    }

    private void Publish(AccessPolicy policy)
    {
        bool hasSameRules = policy.Rules.SequenceEqual(_policy.Rules);
        bool hasSameTokens = policy.OwnersByTokenId.Count == _policy.OwnersByTokenId.Count
            && policy.OwnersByTokenId.All(token => _policy.OwnersByTokenId.GetValueOrDefault(token.Key) == token.Value);
        bool acceptsSameKeys = policy.Invitations.AdmitsSameAs(_policy.Invitations)
            && policy.RevokedKeyHashes.SetEquals(_policy.RevokedKeyHashes);
        bool hasSamePlacements = policy.PlacementsBySitePattern.Count == _policy.PlacementsBySitePattern.Count
            && policy.PlacementsBySitePattern.All(_policy.PlacementsBySitePattern.Contains);
        Volatile.Write(ref _policy, policy);
        if (hasSameRules && hasSameTokens && acceptsSameKeys && hasSamePlacements)
            return;
        LogChanged(policy.Rules.Length, policy.Revision);
        Changed.Raise();
    }

    [LoggerMessage(LogLevel.Information, "Access rules changed: {Rules} at revision {Revision} of the catalogue")]
    private partial void LogChanged(int rules, long revision);
}
