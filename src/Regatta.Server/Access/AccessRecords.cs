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

/// <summary>The base type of stored access rules and tokens. <c>ToString</c> describes the record for operators.</summary>
/// <param name="Format">The version of the record format, currently 1.</param>
internal abstract record AccessRecord([property: JsonPropertyOrder(-1)] int Format, [property: JsonPropertyOrder(-1)] string Who)
{
    /// <summary>
    /// The revision at which this access was granted, or 0 if that is the record's mod revision. <see cref="Revocations"/> sets it when it
    /// rewrites the record, because rewriting changes the mod revision.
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
/// <param name="Format">The version of the record format, currently 1.</param>
internal sealed record RuleRecord(int Format, string Who, string Tables, byte[] Prefix, AccessRights Rights) : AccessRecord(Format, Who)
{
    [JsonIgnore]
    public AccessRule Rule => new(Who, Tables, ByteString.CopyFrom(Prefix), Rights);

    public override string ToString() =>
        $"the rule for {Who} on {Tables}" + (Prefix.Length == 0 ? "" : $" with the prefix {Encoding.UTF8.GetString(Prefix)}");
}

/// <summary>
/// The stored record of a bearer token: its owner and creation time. The token itself is not stored. Its hash is part of the record's key.
/// </summary>
/// <param name="Format">The version of the record format, currently 1.</param>
internal sealed record TokenRecord(int Format, string Who, DateTimeOffset Created) : AccessRecord(Format, Who)
{
    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"the token of {Who} from {Created:u}");
}

/// <summary>
/// The stored form of a <see cref="Placement"/>, which limits the sites that match <c>Who</c> to the tables in <c>Only</c>. Its catalogue
/// key is <c>access/site/WHO</c>.
/// </summary>
/// <param name="Format">The version of the record format, currently 1.</param>
internal sealed record PlacementRecord(
    int Format, string Who, ImmutableArray<string> Only,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] ImmutableArray<string>? Former = null)
    : AccessRecord(Format, Who);

/// <summary>A revoked key. Its catalogue key is <c>access/revoked/HASH</c>, and it is never deleted.</summary>
/// <param name="Format">The version of the record format, currently 1.</param>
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

    private static readonly byte[] Rules = "access/rule/"u8.ToArray();
    private static readonly byte[] RulesEnd = "access/rule0"u8.ToArray();
    private static readonly byte[] Tokens = "access/token/"u8.ToArray();
    private static readonly byte[] TokensEnd = "access/token0"u8.ToArray();
    private static readonly byte[] Invitations = "access/invitation/"u8.ToArray();
    private static readonly byte[] InvitationsEnd = "access/invitation0"u8.ToArray();
    private static readonly byte[] Placements = "access/site/"u8.ToArray();
    private static readonly byte[] Revoked = "access/revoked/"u8.ToArray();

    /// <summary>
    /// Every transaction that changes a rule also writes this key. That makes concurrent changes conflict, so that they cannot combine to
    /// remove the last administrator.
    /// </summary>
    public static byte[] VersionKey { get; } = "access/version"u8.ToArray();

    public static byte[] KeyOf(AccessRule rule) =>
        [.. Rules, .. Encoding.ASCII.GetBytes(Hash([.. Encoding.UTF8.GetBytes($"{rule.Who}\0{rule.Tables}\0"), .. rule.Prefix.Span]))];

    /// <param name="id">See <see cref="StoredToken.Id"/>.</param>
    public static byte[] KeyOfToken(string id) => [.. Tokens, .. Encoding.ASCII.GetBytes(id)];

    /// <summary>Returns the put that revokes the public key with the given hash.</summary>
    public static TxnOp.Put RevokeKey(string hash) =>
        new((byte[])[.. Revoked, .. Encoding.ASCII.GetBytes(hash)], Encode(new RevokedKeyRecord(CurrentFormat, hash)), WantPrevious: false);

    /// <summary>Returns the hash from a catalogue key of the form <c>access/revoked/HASH</c>, or null for any other key.</summary>
    public static string? RevokedKeyIn(ReadOnlySpan<byte> key) =>
        key.StartsWith(Revoked) ? Encoding.ASCII.GetString(key[Revoked.Length..]) : null;

    /// <summary>Whether a JSON entry in a backup's list of rules is a revoked key. See <see cref="IsPlacement"/>.</summary>
    public static bool IsRevokedKey(string stored) => stored.Contains("\"revokedKey\":\"", StringComparison.Ordinal);

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static string DecodeRevokedKey(ReadOnlySpan<byte> json) =>
        Decode(json, Default.RevokedKeyRecord).RevokedKey is var hash && RevokedKeys.IsHash(hash)
            ? hash
            : throw new InvalidDataException("the hash of a revoked key is malformed");

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode a record.</exception>
    public static ImmutableHashSet<string> ReadRevokedKeys(ITableView view)
    {
        List<string> found = [];
        using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(Revoked));
        while (cursor.MoveNext())
            found.Add(DecodeRevokedKey(cursor.Value));
        return [.. found];
    }

    public static byte[] KeyOfPlacement(string sites) => [.. Placements, .. Encoding.UTF8.GetBytes(sites)];

    /// <summary>Returns the site name pattern from a key of the form <c>access/site/PATTERN</c>, or null for any other key.</summary>
    public static string? SitesIn(ReadOnlySpan<byte> key) =>
        key.StartsWith(Placements) ? Encoding.UTF8.GetString(key[Placements.Length..]) : null;

    /// <summary>
    /// Whether a JSON entry in a backup's list of rules is a placement (a site's list of allowed tables) rather than a rule. Searching the
    /// text for the property <c>only</c> is safe: quotes inside JSON strings are escaped, so a value cannot match.
    /// </summary>
    public static bool IsPlacement(string stored) => stored.Contains("\"only\":[", StringComparison.Ordinal);

    /// <summary>Returns the put operation that adds or replaces a rule in the catalogue.</summary>
    public static TxnOp.Put Put(AccessRule rule) => new(KeyOf(rule), Encode(rule), WantPrevious: false);

    /// <summary>Returns the put that stores a placement, which limits sites to certain tables.</summary>
    public static TxnOp.Put Put(Placement placement) => new(
        KeyOfPlacement(placement.Sites),
        Encode(new PlacementRecord(CurrentFormat, placement.Sites, placement.Tables, placement.FormerTables)), WantPrevious: false);

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static Placement DecodePlacement(ReadOnlySpan<byte> json)
    {
        PlacementRecord record = Decode(json, Default.PlacementRecord);
        return new Placement(record.Who, record.Only) { FormerTables = record.Former };
    }

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode a record.</exception>
    public static ImmutableDictionary<string, Placement> ReadPlacements(ITableView view)
    {
        List<Placement> found = [];
        using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(Placements));
        while (cursor.MoveNext())
            found.Add(DecodePlacement(cursor.Value));
        return found.ToImmutableDictionary(static placement => placement.Sites);
    }

    /// <param name="secretHash">The hash of the join token's secret, as returned by <see cref="HashOf"/>.</param>
    public static byte[] KeyOfInvitation(string secretHash) => [.. Invitations, .. Encoding.ASCII.GetBytes(secretHash)];

    /// <summary>Hashes a token for storage. Tokens are long and random, so a fast, unsalted hash is enough.</summary>
    public static string HashOf(string token) => Hash(Encoding.UTF8.GetBytes(token));

    public static byte[] Encode(AccessRule rule) =>
        Encode(new RuleRecord(CurrentFormat, rule.Who, rule.Tables, rule.Prefix.ToByteArray(), rule.Rights));

    public static byte[] EncodeToken(string who, DateTimeOffset created) => Encode(new TokenRecord(CurrentFormat, who, created));

    public static byte[] Encode(AccessRecord record) => JsonSerializer.SerializeToUtf8Bytes(record, record.GetType(), Default);

    /// <summary>Whether a catalogue key holds an access rule, a bearer token or a join token.</summary>
    public static bool IsRecord(ReadOnlySpan<byte> key) => key.StartsWith(Rules) || key.StartsWith(Tokens) || key.StartsWith(Invitations);

    /// <param name="key">A catalogue key for which <see cref="IsRecord"/> is true.</param>
    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static AccessRecord Decode(ReadOnlySpan<byte> key, ReadOnlySpan<byte> value) =>
        key.StartsWith(Rules) ? Decode(value, Default.RuleRecord)
        : key.StartsWith(Invitations) ? Decode(value, Default.InvitationRecord)
        : Decode(value, Default.TokenRecord);

    /// <summary>Builds the access policy from all access records in the catalogue.</summary>
    /// <exception cref="InvalidDataException">
    /// A record cannot be decoded. Such a record is never skipped, because that could allow access that should be denied.
    /// </exception>
    public static AccessPolicy Read(ITableView view)
    {
        ImmutableArray<AccessRule>.Builder rules = ImmutableArray.CreateBuilder<AccessRule>();
        ImmutableArray<string>.Builder pending = ImmutableArray.CreateBuilder<string>();
        using (ITableCursor cursor = view.Scan(KeyRange.Interval(Rules, RulesEnd)))
        {
            while (cursor.MoveNext())
                rules.Add(Noted(Decode(cursor.Value, Default.RuleRecord)).Rule);
        }

        Dictionary<string, string> tokens = [];
        using (ITableCursor cursor = view.Scan(KeyRange.Interval(Tokens, TokensEnd)))
        {
            while (cursor.MoveNext())
                tokens[Encoding.ASCII.GetString(cursor.Key[Tokens.Length..])] = Noted(Decode(cursor.Value, Default.TokenRecord)).Who;
        }

        List<(byte[] Key, InvitationRecord Record)> invitations = [];
        using (ITableCursor cursor = view.Scan(KeyRange.Interval(Invitations, InvitationsEnd)))
        {
            while (cursor.MoveNext())
                invitations.Add((cursor.Key.ToArray(), Noted(Decode(cursor.Value, Default.InvitationRecord))));
        }

        return new AccessPolicy(view.Revision, rules.DrainToImmutable(), tokens.ToFrozenDictionary())
        {
            Invitations = new SiteInvitations(invitations),
            PendingRevocations = pending.DrainToImmutable(),
            Placements = ReadPlacements(view),
            RevokedKeys = ReadRevokedKeys(view),
        };

        T Noted<T>(T record)
            where T : AccessRecord
        {
            if (record.IsRevocationPending)
                pending.Add(record.ToString());
            return record;
        }
    }

    /// <summary>Returns the policy that results from putting or deleting one catalogue key. Ignores changes to tokens.</summary>
    public static AccessPolicy Apply(AccessPolicy policy, TxnOp change)
    {
        ReadOnlyMemory<byte> key = change.Keys().Start;
        TxnOp.Put? put = change as TxnOp.Put;
        if (SitesIn(key.Span) is { } sites)
        {
            ImmutableDictionary<string, Placement> others = policy.Placements.Remove(sites);
            return policy with { Placements = put is null ? others : others.Add(sites, DecodePlacement(put.Value.Span)) };
        }

        if (RevokedKeyIn(key.Span) is { } hash)
            return policy with { RevokedKeys = policy.RevokedKeys.Add(hash) };
        if (!key.Span.StartsWith(Rules))
            return policy;
        ImmutableArray<AccessRule> kept = policy.Rules.RemoveAll(rule => key.Span.SequenceEqual(KeyOf(rule)));
        return policy with { Rules = put is null ? kept : kept.Add(DecodeRule(put.Value.Span)) };
    }

    /// <summary>Returns the policy in the format in which backups store it.</summary>
    public static AccessCopy Copy(AccessPolicy policy)
    {
        AccessCopy copy = new()
        {
            Rules = { policy.Rules.Select(static rule => Encoding.UTF8.GetString(Encode(rule))) },
            Tokens = { policy.Tokens },
        };
        // Revoked keys go with the rules, so that a version that does not know them refuses the rules too.
        copy.Rules.AddRange(policy.RevokedKeys.Select(static hash => Encoding.UTF8.GetString(RevokeKey(hash).Value.Span)).Order());
        // Placements go with the rules, so that no version restores a site's rights without its limit.
        (policy.IsOpen ? copy.Placements : copy.Rules)
            .AddRange(policy.Placements.Values.Select(static placement => Encoding.UTF8.GetString(Put(placement).Value.Span)).Order());
        foreach ((byte[] key, InvitationRecord record) in policy.Invitations.All)
            copy.Invitations.Add(Encoding.ASCII.GetString(key.AsSpan(Invitations.Length)), Encoding.UTF8.GetString(Encode(record)));
        return copy;
    }

    /// <exception cref="InvalidDataException">This version of Regatta cannot decode the record.</exception>
    public static AccessRule DecodeRule(ReadOnlySpan<byte> json) => Decode(json, Default.RuleRecord).Rule;

    private static string Hash(ReadOnlySpan<byte> bytes) => Convert.ToHexStringLower(SHA256.HashData(bytes));

    private static T Decode<T>(ReadOnlySpan<byte> json, System.Text.Json.Serialization.Metadata.JsonTypeInfo<T> type)
        where T : AccessRecord
    {
        try
        {
            return JsonSerializer.Deserialize(json, type) is { Format: CurrentFormat } record
                ? record
                : throw new InvalidDataException("the catalogue has access rules of an unknown format");
        }
        catch (JsonException e)
        {
            throw new InvalidDataException("the catalogue has an access rule that cannot be read", e);
        }
    }
}
