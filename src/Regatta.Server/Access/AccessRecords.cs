using System.Collections.Frozen;
using System.Collections.Immutable;
using System.Globalization;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using AccessCopy = Regatta.Protocol.V1Ext.AccessCopy;

namespace Regatta.Server.Access;

/// <summary>The base type of stored access rules and tokens. <c>AccessRecord</c> describes the record for operators.</summary>
internal abstract record AccessRecord([property: JsonPropertyOrder(-1)] int Format, [property: JsonPropertyOrder(-1)] string Who)
{
    /// <summary>
    /// The revision at which this access was granted, or 0 if that is the record's mod revision. <see cref="RevocationReplay"/> sets it
    /// when it rewrites the record, because rewriting changes the mod revision.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public long Granted { get; init; }

    /// <summary>
    /// Whether a former leader site revoked this rule or token, but applying the revocation here would have left no administrator. The
    /// record stays valid until an administrator decides whether to keep it.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public bool IsRevocationPending { get; init; }
}

/// <summary>An access rule as it is stored in the catalogue, in JSON.</summary>
internal sealed record RuleRecord(int Format, string Who, string Tables, byte[] Prefix, AccessRights Rights) : AccessRecord(Format, Who)
{
    [JsonIgnore]
    public AccessRule Rule => new(Who, Tables, ByteString.CopyFrom(Prefix), Rights);

    public override string ToString() =>
        $"the rule for {Who} on {Tables}" + (Prefix.Length == 0 ? "" : $" with the prefix {Encoding.UTF8.GetString(Prefix)}");
}

/// <summary>The token itself is not stored. Its hash is part of the record's key.</summary>
internal sealed record TokenRecord(int Format, string Who, DateTimeOffset Created) : AccessRecord(Format, Who)
{
    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"the token of {Who} from {Created:u}");
}

/// <summary>Limits the sites that match <c>Who</c> to the tables in <c>Only</c>. Its key is <c>access/site/WHO</c>.</summary>
internal sealed record PlacementRecord(
    int Format, string Who, ImmutableArray<string> Only,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] ImmutableArray<string>? Former = null)
    : AccessRecord(Format, Who);

/// <summary>A revoked key. Its catalogue key is <c>access/revoked/HASH</c>, and it is never deleted.</summary>
/// <param name="RevokedKey">The hash of the public key.</param>
internal sealed record RevokedKeyRecord(int Format, string RevokedKey) : AccessRecord(Format, Who: "");

/// <summary>
/// Encodes and reads the access records in the catalogue. Rules are stored at <c>access/rule/HASH</c>, tokens at <c>access/token/HASH</c>,
/// and join tokens at <c>access/invitation/HASH</c>. A rule's key uses a hash because the names and the key prefix in a rule can have any
/// length.
/// </summary>
[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(RuleRecord))]
[JsonSerializable(typeof(TokenRecord))]
[JsonSerializable(typeof(InvitationRecord))]
[JsonSerializable(typeof(PlacementRecord))]
[JsonSerializable(typeof(RevokedKeyRecord))]
internal sealed partial class AccessRecords : JsonSerializerContext
{
    public const int CurrentFormat = 1;

    private static readonly byte[] RulePrefix = "access/rule/"u8.ToArray();
    private static readonly byte[] TokenPrefix = "access/token/"u8.ToArray();
    private static readonly byte[] InvitationPrefix = "access/invitation/"u8.ToArray();
    private static readonly byte[] PlacementPrefix = "access/site/"u8.ToArray();
    private static readonly byte[] RevokedKeyPrefix = "access/revoked/"u8.ToArray();

    /// <summary>
    /// Every transaction that changes a rule also writes this key. That makes concurrent changes conflict, so that they cannot combine to
    /// remove the last administrator.
    /// </summary>
    public static byte[] RulesVersionKey { get; } = "access/version"u8.ToArray();

    public static byte[] RuleKey(AccessRule rule) =>
        [.. RulePrefix, .. Encoding.ASCII.GetBytes(
            Hash([.. Encoding.UTF8.GetBytes($"{rule.Principal}\0{rule.TablePattern}\0"), .. rule.KeyPrefix.Span]))];

    /// <param name="id">See <see cref="StoredToken.Id"/>.</param>
    public static byte[] TokenKey(string id) => [.. TokenPrefix, .. Encoding.ASCII.GetBytes(id)];

    public static TxnOp.Put RevokeKeyOp(string hash) => new(
        (byte[])[.. RevokedKeyPrefix, .. Encoding.ASCII.GetBytes(hash)], Encode(new RevokedKeyRecord(CurrentFormat, hash)),
        WantPrevious: false);

    public static string? ParseRevokedKeyHash(ReadOnlySpan<byte> key) =>
        key.StartsWith(RevokedKeyPrefix) ? Encoding.ASCII.GetString(key[RevokedKeyPrefix.Length..]) : null;

    /// <summary>Whether a JSON entry in a backup's list of rules is a revoked key. See <see cref="IsPlacement"/>.</summary>
    public static bool IsRevokedKey(string json) => json.Contains("\"revokedKey\":\"", StringComparison.Ordinal);

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static string DecodeRevokedKey(ReadOnlySpan<byte> json)
    {
        string hash = Decode(json, Default.RevokedKeyRecord).RevokedKey;
        if (RevokedKeyStore.IsHash(hash))
            return hash;
        throw new InvalidDataException("the hash of a revoked key is malformed");
    }

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode a record.</exception>
    public static ImmutableHashSet<string> ReadRevokedKeys(ITableView view) =>
        [.. view.ReadPrefix(RevokedKeyPrefix, static cursor => DecodeRevokedKey(cursor.Value))];

    public static byte[] PlacementKey(string sites) => [.. PlacementPrefix, .. Encoding.UTF8.GetBytes(sites)];

    public static string? ParseSitePattern(ReadOnlySpan<byte> key) =>
        key.StartsWith(PlacementPrefix) ? Encoding.UTF8.GetString(key[PlacementPrefix.Length..]) : null;

    /// <summary>
    /// Whether a JSON entry in a backup's list of rules is a placement rather than a rule. Searching the text for the property <c>only</c>
    /// is safe: quotes inside JSON strings are escaped, so a value cannot match.
    /// </summary>
    public static bool IsPlacement(string json) => json.Contains("\"only\":[", StringComparison.Ordinal);

    public static TxnOp.Put PutOp(AccessRule rule) => new(RuleKey(rule), Encode(rule), WantPrevious: false);

    public static TxnOp.Put PutOp(Placement placement) => new(
        PlacementKey(placement.SitePattern),
        Encode(new PlacementRecord(CurrentFormat, placement.SitePattern, placement.TablePatterns, placement.FormerTables)),
        WantPrevious: false);

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static Placement DecodePlacement(ReadOnlySpan<byte> json)
    {
        PlacementRecord record = Decode(json, Default.PlacementRecord);
        return new Placement(record.Who, record.Only) { FormerTables = record.Former };
    }

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode a record.</exception>
    public static ImmutableDictionary<string, Placement> ReadPlacements(ITableView view) =>
        view.ReadPrefix(PlacementPrefix, static cursor => DecodePlacement(cursor.Value))
            .ToImmutableDictionary(static placement => placement.SitePattern);

    /// <param name="secretHash">The hash of the join token's secret, as returned by <see cref="HashToken"/>.</param>
    public static byte[] InvitationKey(string secretHash) => [.. InvitationPrefix, .. Encoding.ASCII.GetBytes(secretHash)];

    /// <summary>Hashes a token for storage. Tokens are long and random, so a fast, unsalted hash is enough.</summary>
    public static string HashToken(string token) => Hash(Encoding.UTF8.GetBytes(token));

    public static byte[] Encode(AccessRule rule) =>
        Encode(new RuleRecord(CurrentFormat, rule.Principal, rule.TablePattern, rule.KeyPrefix.ToByteArray(), rule.Rights));

    public static byte[] EncodeToken(string owner, DateTimeOffset created) => Encode(new TokenRecord(CurrentFormat, owner, created));

    public static byte[] Encode(AccessRecord record) => JsonSerializer.SerializeToUtf8Bytes(record, record.GetType(), Default);

    public static bool IsRuleOrTokenKey(ReadOnlySpan<byte> key) =>
        key.StartsWith(RulePrefix) || key.StartsWith(TokenPrefix) || key.StartsWith(InvitationPrefix);

    /// <param name="key">A catalogue key for which <see cref="IsRuleOrTokenKey"/> is true.</param>
    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static AccessRecord Decode(ReadOnlySpan<byte> key, ReadOnlySpan<byte> value)
    {
        if (key.StartsWith(RulePrefix))
            return Decode(value, Default.RuleRecord);
        if (key.StartsWith(InvitationPrefix))
            return Decode(value, Default.InvitationRecord);
        return Decode(value, Default.TokenRecord);
    }

    /// <exception cref="InvalidDataException">
    /// A record cannot be decoded. Such a record is never skipped, because that could allow access that should be denied.
    /// </exception>
    public static AccessPolicy Read(ITableView view)
    {
        ImmutableArray<string>.Builder pending = ImmutableArray.CreateBuilder<string>();
        List<AccessRule> rules = view.ReadPrefix(RulePrefix, cursor => TrackPending(Decode(cursor.Value, Default.RuleRecord)).Rule);
        List<(string Id, TokenRecord Record)> tokens = view.ReadPrefix(TokenPrefix, cursor =>
            (Encoding.ASCII.GetString(cursor.Key[TokenPrefix.Length..]), TrackPending(Decode(cursor.Value, Default.TokenRecord))));
        List<(byte[] Key, InvitationRecord Record)> invitations = view.ReadPrefix(
            InvitationPrefix, cursor => (cursor.Key.ToArray(), TrackPending(Decode(cursor.Value, Default.InvitationRecord))));

        return new AccessPolicy(view.Revision, [.. rules], tokens.ToFrozenDictionary(token => token.Id, token => token.Record.Who))
        {
            CreationTimesByTokenId = tokens.ToDictionary(static token => token.Id, static token => token.Record.Created),
            Invitations = new SiteInvitations(invitations),
            RevocationsDeferredForLockout = pending.DrainToImmutable(),
            PlacementsBySitePattern = ReadPlacements(view),
            RevokedKeyHashes = ReadRevokedKeys(view),
        };

        T TrackPending<T>(T record)
            where T : AccessRecord
        {
            if (record.IsRevocationPending)
                pending.Add(record.ToString());
            return record;
        }
    }

    /// <summary>Returns the policy that results from putting or deleting catalogue keys, in order. Ignores changes to tokens.</summary>
    public static AccessPolicy Apply(AccessPolicy policy, IEnumerable<TxnOp> changes)
    {
        // Null stands for a deleted rule.
        Dictionary<ReadOnlyMemory<byte>, AccessRule?> changedRules = new(KeyComparer.Instance);
        foreach (TxnOp change in changes)
        {
            ReadOnlyMemory<byte> key = change.Keys().Start;
            TxnOp.Put? put = change as TxnOp.Put;
            if (ParseSitePattern(key.Span) is { } sites)
                policy = WithPlacement(policy, sites, put);
            else if (ParseRevokedKeyHash(key.Span) is { } hash)
                policy = policy with { RevokedKeyHashes = policy.RevokedKeyHashes.Add(hash) };
            else if (key.Span.StartsWith(RulePrefix))
                changedRules[key] = put is null ? null : DecodeRule(put.Value.Span);
        }

        if (changedRules.Count == 0)
            return policy;
        IEnumerable<AccessRule> unchanged = policy.Rules.Where(rule => !changedRules.ContainsKey(RuleKey(rule)));
        return policy with { Rules = [.. unchanged, .. changedRules.Values.OfType<AccessRule>()] };
    }

    public static AccessCopy ToBackup(AccessPolicy policy)
    {
        AccessCopy copy = new()
        {
            Rules = { policy.Rules.Select(static rule => Encoding.UTF8.GetString(Encode(rule))) },
            Tokens = { policy.OwnersByTokenId },
        };
        // Revoked keys go with the rules, so that a version that does not know them refuses the rules too.
        copy.Rules.AddRange(policy.RevokedKeyHashes.Select(static hash => Encoding.UTF8.GetString(RevokeKeyOp(hash).Value.Span)).Order());
        // Placements go with the rules, so that no version restores a site's rights without its limit.
        (policy.IsUnrestricted ? copy.Placements : copy.Rules)
            .AddRange(policy.PlacementsBySitePattern.Values.Select(static placement => Encoding.UTF8.GetString(PutOp(placement).Value.Span))
                .Order());
        foreach ((byte[] key, InvitationRecord record) in policy.Invitations.All)
            copy.Invitations.Add(Encoding.ASCII.GetString(key.AsSpan(InvitationPrefix.Length)), Encoding.UTF8.GetString(Encode(record)));
        return copy;
    }

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static AccessRule DecodeRule(ReadOnlySpan<byte> json) => Decode(json, Default.RuleRecord).Rule;

    private static AccessPolicy WithPlacement(AccessPolicy policy, string sites, TxnOp.Put? put)
    {
        ImmutableDictionary<string, Placement> others = policy.PlacementsBySitePattern.Remove(sites);
        return policy with { PlacementsBySitePattern = put is null ? others : others.Add(sites, DecodePlacement(put.Value.Span)) };
    }

    private static string Hash(ReadOnlySpan<byte> bytes) => Convert.ToHexStringLower(SHA256.HashData(bytes));

    private static T Decode<T>(ReadOnlySpan<byte> json, System.Text.Json.Serialization.Metadata.JsonTypeInfo<T> type)
        where T : AccessRecord
    {
        try
        {
            if (JsonSerializer.Deserialize(json, type) is not { Format: CurrentFormat } record)
                throw new InvalidDataException("the catalogue has access rules of an unknown format");
            return record;
        }
        catch (JsonException e)
        {
            throw new InvalidDataException("the catalogue has an access rule that cannot be read", e);
        }
    }
}
