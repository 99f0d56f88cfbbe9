using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Options;
using AccessRule = Regatta.Server.Access.AccessRule;
using WireRule = Regatta.Protocol.V1Ext.AccessRule;

namespace Regatta.Api.V1;

internal sealed class AccessService(
    AccessAdmin admin, SiteAdmin sites, SiteInviter inviter, Authorizer access, RenewableStreams streams, ServerOptions options)
    : Access.AccessBase
{
    public override Task<AccessChanged> Grant(WireRule request, ServerCallContext context) =>
        admin.GrantAsync(IncomingGrpcCall.Of(context), AccessRule.FromMessage(request));

    public override Task<AccessChanged> Revoke(WireRule request, ServerCallContext context) =>
        ToResponseAsync(admin.RevokeAsync(IncomingGrpcCall.Of(context), AccessRule.FromMessage(request)));

    public override async Task<ListAccessResponse> List(ListAccessRequest request, ServerCallContext context)
    {
        AccessPolicy policy = await admin.GetPolicyAsync(IncomingGrpcCall.Of(context));
        IEnumerable<AccessRule> rules = policy.Rules.OrderBy(static rule => rule.Principal, StringComparer.Ordinal)
            .ThenBy(static rule => rule.TablePattern, StringComparer.Ordinal);
        TokenInfo[] tokens = [.. policy.TokensByHash.Values
            .Select(token => new TokenInfo
            {
                Who = token.Owner.Name,
                ExpiryMs = token.ExpiresAt?.ToUnixTimeMilliseconds() ?? 0,
                Id = token.PublicId,
                CreatedMs = policy.CreationTimesByTokenId[token.Id].ToUnixTimeMilliseconds(),
            })
            .OrderBy(static token => token.Who, StringComparer.Ordinal).ThenBy(static token => (token.ExpiryMs, token.CreatedMs))];
        return new ListAccessResponse
        {
            Rules = { rules.Select(ToWire) },
            Tokens = { tokens.Select(static token => token.Who).Distinct() },
            TokenDetails = { tokens },
            RevokedKeys = { policy.RevokedKeyHashes.Order(StringComparer.Ordinal) },
        };
    }

    public override Task<CreateTokenResponse> CreateToken(CreateTokenRequest request, ServerCallContext context) =>
        admin.CreateTokenAsync(IncomingGrpcCall.Of(context), request.Who, request.TtlMs);

    public override Task<AccessChanged> RevokeKey(RevokeKeyRequest request, ServerCallContext context) =>
        ToResponseAsync(admin.RevokeKeyAsync(IncomingGrpcCall.Of(context), request.KeyHash));

    public override Task<AccessChanged> DeleteTokens(DeleteTokensRequest request, ServerCallContext context) =>
        ToResponseAsync(request switch
        {
            { Id: "" } => admin.DeleteTokensAsync(IncomingGrpcCall.Of(context), request.Who),
            { Who: "" } => admin.DeleteTokenAsync(IncomingGrpcCall.Of(context), request.Id),
            _ => throw ServerError.Invalid("set either who or id, not both").ToException(),
        });

    public override Task<SignInInfo> GetSignIn(GetSignInRequest request, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        SignInInfo info = access.GetSignInInfo(call);
        if (context is HttpCallContext { MayOnlySignIn: true } || !access.AllowsListing(call))
            return Task.FromResult(info);
        info.Rights = new CallerRights { Rules = { access.GetCallerRules(call).Select(ToWire) } };
        info.MaxValueBytes = (ulong)options.MaxValueBytes;
        return Task.FromResult(info);
    }

    public override async Task<RenewStreamResponse> RenewStream(RenewStreamRequest request, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        access.AuthorizeIdentified(call, "renew the token of a stream");
        await streams.RenewAsync(request.StreamId, call);
        return new RenewStreamResponse();
    }

    public override Task<SiteChange> SetPlacement(SetPlacementRequest request, ServerCallContext context) =>
        sites.SetPlacementAsync(
            IncomingGrpcCall.Of(context), new(request.Placement?.Sites ?? "", [.. request.Placement?.Tables ?? []]), request.DryRun);

    public override Task<SiteChange> UnsetPlacement(UnsetPlacementRequest request, ServerCallContext context) =>
        sites.UnsetPlacementAsync(IncomingGrpcCall.Of(context), request.Sites, request.DryRun);

    public override async Task<ListPlacementsResponse> ListPlacements(ListPlacementsRequest request, ServerCallContext context)
    {
        IEnumerable<Placement> placements = await sites.ListPlacementsAsync(IncomingGrpcCall.Of(context));
        return new()
        {
            Placements =
        {
            placements.Select(static entry => new SitePlacement { Sites = entry.SitePattern, Tables = { entry.TablePatterns } }),
        }
        };
    }

    public override Task<SiteChange> ForgetSite(ForgetSiteRequest request, ServerCallContext context) =>
        sites.ForgetAsync(IncomingGrpcCall.Of(context), request.Name, request.Force, request.DryRun);

    public override Task<SiteChange> AdmitSites(AdmitSitesRequest request, ServerCallContext context) =>
        sites.AdmitRestoredKeysAsync(IncomingGrpcCall.Of(context), request.Sites, request.DryRun);

    public override async Task<InviteResponse> Invite(InviteRequest request, ServerCallContext context) =>
        new() { Tokens = { await inviter.InviteAsync(IncomingGrpcCall.Of(context), request) } };

    private static async Task<AccessChanged> ToResponseAsync(Task<long> revision) => new() { Revision = (ulong)await revision };

    private static WireRule ToWire(AccessRule rule) => new()
    {
        Who = rule.Principal,
        Tables = rule.TablePattern,
        Prefix = rule.KeyPrefix,
        Read = rule.Rights.HasFlag(AccessRights.Read),
        Write = rule.Rights.HasFlag(AccessRights.Write),
        Admin = rule.Rights.HasFlag(AccessRights.Admin),
        Follow = rule.Rights.HasFlag(AccessRights.Follow),
        Forward = rule.Rights.HasFlag(AccessRights.Forward),
        Promote = rule.Rights.HasFlag(AccessRights.Promote),
        Release = rule.Rights.HasFlag(AccessRights.Release),
        Hotfix = rule.Rights.HasFlag(AccessRights.Hotfix),
        Reject = rule.Rights.HasFlag(AccessRights.Reject),
    };
}
