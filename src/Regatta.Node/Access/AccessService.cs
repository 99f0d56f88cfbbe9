using System.Buffers.Text;
using System.Collections.Immutable;
using System.Security.Cryptography;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;
using Regatta.Tables;
using Wire = Regatta.Protocol.V1Ext;

namespace Regatta.Node;

/// <summary>The Access service: reads and changes the rules in the catalogue. A change is refused if nobody could change the rules after it.</summary>
/// <param name="gate">Knows who calls.</param>
internal sealed class AccessService(Catalogue catalogue, AccessGate gate, SiteLeadership leadership, CallDeadlines deadlines, TimeProvider time) : Access.AccessBase
{
    private const int TokenBytes = 32;

    private static readonly Rejection Elsewhere =
        new(StatusCode.FailedPrecondition, "rules are changed at the leader site and reach all sites from there; send this to a node of the leader site");

    private static readonly Rejection NoRule = Rejection.NotFound("there is no such rule; `regatta access list` shows them");

    private static readonly Rejection NoTokens = Rejection.NotFound("that identity has no tokens, or only the one that you use");

    private static readonly Rejection NoName = Rejection.Invalid("who must be the name of an identity");

    /// <summary>What a call is to change, for the audit log; null: the request is not one of this service.</summary>
    public static string? Describe(object request) => request switch
    {
        Wire.AccessRule rule => Read(rule).ToString(),
        CreateTokenRequest create => create.Who,
        DeleteTokensRequest delete => delete.Who,
        _ => null,
    };

    public override Task<AccessChanged> Grant(Wire.AccessRule request, ServerCallContext context)
    {
        AccessRule rule = Read(request);
        if (rule.Problem() is { } problem)
            throw Rejection.Invalid(problem).ToException();
        return ChangeAsync(
            policy =>
            {
                ThrowIfLockedOut([.. policy.Rules.Where(other => !IsSame(other, rule)), rule], context);
                // Anybody could have created tokens for any name before the first rule.
                TxnOp[] deletions = policy.IsOpen ? Deletions(policy, static _ => true, context) : [];
                return [new TxnOp.Put(AccessRecords.KeyOf(rule), AccessRecords.Encode(rule), WantPrevious: false), .. deletions];
            },
            context);
    }

    public override Task<AccessChanged> Revoke(Wire.AccessRule request, ServerCallContext context)
    {
        AccessRule rule = Read(request);
        return ChangeAsync(
            policy =>
            {
                if (!policy.Rules.Any(other => IsSame(other, rule)))
                    throw NoRule.ToException();
                ThrowIfLockedOut(policy.Rules.RemoveAll(other => IsSame(other, rule)), context);
                return [Delete(AccessRecords.KeyOf(rule))];
            },
            context);
    }

    public override async Task<ListAccessResponse> List(ListAccessRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        await Freshness.BarrierAsync(catalogue.Group, deadline);
        AccessPolicy policy = Policy();
        ListAccessResponse reply = new();
        reply.Rules.AddRange(policy.Rules.OrderBy(static rule => rule.Who, StringComparer.Ordinal).ThenBy(static rule => rule.Tables, StringComparer.Ordinal).Select(Write));
        reply.Tokens.AddRange(policy.Tokens.Values.Distinct(StringComparer.Ordinal).Order(StringComparer.Ordinal));
        return reply;
    }

    public override async Task<CreateTokenResponse> CreateToken(CreateTokenRequest request, ServerCallContext context)
    {
        if (request.Who.Length == 0 || request.Who.Any(char.IsControl) || request.Who.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal))
            throw NoName.ToException();
        string token = Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(TokenBytes));
        byte[] key = AccessRecords.KeyOfToken(AccessRecords.HashOf(token));
        await ChangeAsync(_ => [new TxnOp.Put(key, AccessRecords.EncodeToken(request.Who, time.GetUtcNow()), WantPrevious: false)], context);
        return new CreateTokenResponse { Token = token };
    }

    public override Task<AccessChanged> DeleteTokens(DeleteTokensRequest request, ServerCallContext context) =>
        ChangeAsync(policy => Deletions(policy, who => who == request.Who, context) is { Length: > 0 } deletions ? deletions : throw NoTokens.ToException(), context);

    private void ThrowIfLockedOut(ImmutableArray<AccessRule> rules, ServerCallContext context)
    {
        if (AccessPolicy.LockOut(rules, gate.CallerOf(context)) is { } lockOut)
            throw lockOut.ToException();
    }

    /// <summary>Deletes tokens, but never the one that the call carries: an administrator with a new token can delete the former ones.</summary>
    private static TxnOp[] Deletions(AccessPolicy policy, Func<string, bool> isOf, ServerCallContext context)
    {
        string? carried = BearerToken.Of(context.GetHttpContext()) is { } token ? AccessRecords.HashOf(token) : null;
        return [.. policy.Tokens.Where(token => token.Key != carried && isOf(token.Value)).Select(static token => Delete(AccessRecords.KeyOfToken(token.Key)))];
    }

    private static TxnOp.DeleteRange Delete(byte[] key) => new(KeyRange.Single(key), WantPrevious: false, WantCount: false);

    private static bool IsSame(AccessRule one, AccessRule other) => (one.Who, one.Tables, one.Prefix) == (other.Who, other.Tables, other.Prefix);

    private static AccessRule Read(Wire.AccessRule rule) => new(
        rule.Who,
        rule.Tables,
        rule.Prefix,
        (rule.Read ? AccessRights.Read : 0) | (rule.Write ? AccessRights.Write : 0) | (rule.Admin ? AccessRights.Admin : 0));

    private static Wire.AccessRule Write(AccessRule rule) => new()
    {
        Who = rule.Who,
        Tables = rule.Tables,
        Prefix = rule.Prefix,
        Read = rule.Rights.HasFlag(AccessRights.Read),
        Write = rule.Rights.HasFlag(AccessRights.Write),
        Admin = rule.Rights.HasFlag(AccessRights.Admin),
    };

    private AccessPolicy Policy()
    {
        using ITableView view = catalogue.Group.Reader.OpenView();
        return AccessRecords.Read(view);
    }

    /// <param name="changes">What to change, by the present rules and tokens. Called again if somebody else has changed them meanwhile.</param>
    private async Task<AccessChanged> ChangeAsync(Func<AccessPolicy, TxnOp[]> changes, ServerCallContext context)
    {
        if (!leadership.Leads)
            throw Elsewhere.ToException();
        using CallDeadline deadline = deadlines.Start(context);
        while (true)
        {
            await Freshness.BarrierBeforeWriteAsync(catalogue.Group, deadline);
            // Before the rules: a change between the two makes the transaction fail.
            PointRead version = catalogue.Group.Reader.Get(AccessRecords.VersionKey, withValue: false);
            AccessPolicy policy = Policy();
            Compare unchanged = new(KeyRange.Single(AccessRecords.VersionKey), CompareOperator.Equal, CompareTarget.ModRevision, default, version.Found ? version.Header.ModRevision : 0);
            TxnCommand transaction = new([unchanged], [new TxnOp.Put(AccessRecords.VersionKey, Array.Empty<byte>(), WantPrevious: false), .. changes(policy)], []);
            ProposalOutcome outcome = await catalogue.Group.ProposeAsync(transaction, deadline.Token);
            if (outcome.Result is not TxnResult changed)
                throw Failures.Proposal(outcome, deadline);
            if (changed.Succeeded)
            {
                Renew();
                return new AccessChanged { Revision = (ulong)changed.Revision };
            }
        }
    }

    /// <summary>The change was applied: no error may say that nothing has happened.</summary>
    private void Renew()
    {
        try
        {
            gate.Renew();
        }
        catch (ObjectDisposedException)
        {
            Status status = new(StatusCode.Unknown, "the change was applied, but this node could not read it back; do not repeat it");
            throw new RpcException(status, WriteOutcomes.Trailers(WriteOutcome.Applied));
        }
    }
}
