using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>Grants an identity or a group rights on one or more tables, optionally only for a key prefix. Immutable.</summary>
/// <param name="Principal">An identity, <c>group:NAME</c>, or <see cref="Everybody"/>.</param>
/// <param name="TablePattern">
/// A table name, or a name prefix followed by * for all tables with that prefix. A rule for a staged table covers its draft and rings.
/// </param>
/// <param name="KeyPrefix">The rule covers only keys with this prefix; empty: all keys.</param>
internal sealed record AccessRule(string Principal, string TablePattern, ByteString KeyPrefix, AccessRights Rights)
{
    public const string GroupPrefix = "group:";

    public const string AllTables = "*";

    /// <summary>Matches every caller, including anonymous ones.</summary>
    public const string Everybody = "*";

    private static readonly (AccessRights Right, string Text)[] RightNames =
    [
        (AccessRights.Read, "read"), (AccessRights.Write, "write"), (AccessRights.Admin, "admin"),
        (AccessRights.Release, "release"), (AccessRights.Hotfix, "hotfix"), (AccessRights.Reject, "reject"),
        (AccessRights.Follow, "follow"), (AccessRights.Forward, "forward"), (AccessRights.Promote, "promote"),
    ];

    /// <summary>Whether this rule grants admin on all tables. A non-empty set of rules must contain at least one such rule.</summary>
    public bool IsFullAdmin => Rights.HasFlag(AccessRights.Admin) && TablePattern == AllTables && KeyPrefix.IsEmpty;

    public static AccessRule FromMessage(Protocol.V1Ext.AccessRule rule)
    {
        (bool IsGranted, AccessRights Right)[] flags =
        [
            (rule.Read, AccessRights.Read),
            (rule.Write, AccessRights.Write),
            (rule.Admin, AccessRights.Admin),
            (rule.Follow, AccessRights.Follow),
            (rule.Forward, AccessRights.Forward),
            (rule.Promote, AccessRights.Promote),
            (rule.Release, AccessRights.Release),
            (rule.Hotfix, AccessRights.Hotfix),
            (rule.Reject, AccessRights.Reject),
        ];
        AccessRights rights = AccessRights.None;
        foreach ((bool isGranted, AccessRights right) in flags)
        {
            if (isGranted)
                rights |= right;
        }

        return new(rule.Who, rule.Tables, rule.Prefix, rights);
    }

    /// <summary>Formats rights as the comma-separated list that `regatta access grant` accepts.</summary>
    public static string FormatRights(AccessRights rights) =>
        string.Join(',', RightNames.Where(name => rights.HasFlag(name.Right)).Select(static name => name.Text));

    public bool AppliesTo(Caller caller)
    {
        if (Principal == Everybody)
            return true;
        if (!Principal.StartsWith(GroupPrefix, StringComparison.Ordinal))
            return caller.Name == Principal;
        foreach (string group in caller.Groups)
        {
            if (Principal.AsSpan(GroupPrefix.Length).SequenceEqual(group))
                return true;
        }

        return false;
    }

    public bool Allows(RequiredAccess access)
    {
        bool hasRight = Rights.HasFlag(access.Right) || (Rights.HasFlag(AccessRights.Admin) && !access.AppliesToCallingSite);
        return hasRight && CoversTable(access.Table) && CoversKeys(access.Keys);
    }

    public string? Validate()
    {
        if (Principal.Length == 0 || Principal == GroupPrefix || Principal.Any(char.IsControl))
            return "a rule must name an identity, group:NAME, or * for everybody";
        bool isForSignIn = OidcIdentityNames.IsReserved(
            Principal.StartsWith(GroupPrefix, StringComparison.Ordinal) ? Principal[GroupPrefix.Length..] : Principal);
        if (isForSignIn && Principal.EndsWith('*'))
            return "names of users and groups cannot have wildcards: name one user or group";
        if (isForSignIn && (Rights & AccessRights.OfSites) != 0)
            return "follow, forward and promote are rights of sites, and cannot be granted to users who sign in";
        string table = StagedTableNames.TableOf(TablePattern);
        if (StagedTableNames.IsRing(TablePattern))
            return "a rule cannot name a ring: name its table, which covers all rings and the draft";
        if (TablePattern != AllTables && TableName.Validate(TablePattern.EndsWith('*') ? TablePattern[..^1] : table) is { } problem)
            return $"tables must be a table's name, a prefix followed by *, or *: {problem}";
        if (Rights == AccessRights.None)
            return "a rule must allow read, write, admin, release, hotfix, reject, follow, forward or promote";
        if ((Rights & AccessRights.OfReleases) != 0 && StagedTableNames.IsDraft(TablePattern))
            return $"release, hotfix and reject do not apply to a draft: grant them on '{table}'";
        if (Rights.HasFlag(AccessRights.Release) && !KeyPrefix.IsEmpty)
            return "the right to release applies to whole tables: leave the prefix out";
        if ((Rights & AccessRights.OfSites) != 0 && (TablePattern != AllTables || !KeyPrefix.IsEmpty))
            return "follow, forward and promote apply to all tables: write '*', and leave the prefix out";
        return Rights.HasFlag(AccessRights.Admin) && !KeyPrefix.IsEmpty ? "admin applies to whole tables: leave the prefix out" : null;
    }

    public override string ToString() => $"{Principal.Abbreviate()} {TablePattern.Abbreviate()} {FormatRights(Rights)}"
        + (KeyPrefix.IsEmpty ? "" : $" with the prefix {KeyPrefix.DecodeName()}");

    private bool CoversTable(string table)
    {
        if (TablePattern.EndsWith('*'))
            return table.AsSpan().StartsWith(TablePattern.AsSpan(0, TablePattern.Length - 1));
        return TablePattern == table || TablePattern == StagedTableNames.TableOf(table);
    }

    private bool CoversKeys(KeyRange keys)
    {
        ReadOnlySpan<byte> prefix = KeyPrefix.Span;
        if (prefix.IsEmpty || keys.IsEmpty)
            return true;
        if (!keys.Start.Span.StartsWith(prefix))
            return false;
        // `end` is the first key that sorts after all keys with the prefix, such as "b" for the prefix "a". The range may end there,
        // because its end is exclusive. If the prefix consists only of 0xFF bytes, no such key exists and `end` is empty.
        ReadOnlySpan<byte> end = KeyRange.WithPrefix(KeyPrefix.Memory).End.Span;
        return keys.Kind switch
        {
            KeyRangeKind.Single => true,
            KeyRangeKind.From => end.IsEmpty,
            _ => end.IsEmpty || keys.End.Span.SequenceCompareTo(end) <= 0,
        };
    }
}
