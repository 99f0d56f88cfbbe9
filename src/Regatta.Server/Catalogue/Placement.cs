using System.Collections.Immutable;

namespace Regatta.Server.Catalogue;

/// <summary>A rule that restricts which tables the matching sites may replicate. Immutable.</summary>
/// <param name="Sites">The sites that the rule applies to: a site name, or a name prefix followed by *.</param>
/// <param name="Tables">
/// The allowed tables, each a name or a name prefix followed by *. Allowing a staged table also allows its draft and rings. Empty if the
/// site was removed with <c>regatta site forget</c>.
/// </param>
internal sealed record Placement(string Sites, ImmutableArray<string> Tables)
{
    private const int MostPatterns = 100;

    // Maximum number of table patterns in an error message, which must fit into a header.
    private const int MostShown = 10;

    public bool IsForgotten => Tables.IsEmpty;

    /// <summary>The tables that a forgotten site was limited to, if any. They apply again if its name is invited again.</summary>
    public ImmutableArray<string>? FormerTables { get; init; }

    public static bool Matches(string pattern, string name) =>
        pattern.EndsWith('*') ? name.AsSpan().StartsWith(pattern.AsSpan(0, pattern.Length - 1)) : pattern == name;

    public bool Covers(string table) => Tables.Any(pattern => Matches(pattern, StagedName.TableOf(table)));

    /// <summary>Whether this placement allows every table that <c>other</c> allows.</summary>
    public bool Includes(Placement other) => other.Tables.All(Covers);

    /// <summary>Returns the error for a request to a table that this placement excludes, or null if the table is allowed.</summary>
    public ServerError? Exclusion(string table) => Covers(table) ? null : new ServerError(
        ErrorKind.PermissionDenied,
        $"table '{table[..Math.Min(table.Length, TableName.MaxLength)]}' is not at this site, because {this}; use another site"
        + (IsForgotten ? "" : ", or allow the table with `regatta limit set site-tables` at the leader site"));

    /// <summary>Returns why the placement is invalid, or null if it is valid.</summary>
    public string? Problem()
    {
        if (Sites.Length is 0 or > TableName.MaxLength || Sites[..^1].Contains('*', StringComparison.Ordinal)
            || Sites.Any(static one => char.IsControl(one) || one is ',' or ':'))
            return "sites must be one site's name, a prefix followed by *, or *";
        if (Tables.Length is 0 or > MostPatterns)
            return $"tables must be 1 to {MostPatterns} names or prefixes";
        return Tables.Where(static pattern => pattern != "*")
            .Select(static pattern => TableName.Problem(pattern.EndsWith('*') ? pattern[..^1] : pattern))
            .FirstOrDefault(static problem => problem is not null);
    }

    public bool Equals(Placement? other) => other is not null && Sites == other.Sites && Tables.SequenceEqual(other.Tables);

    public override int GetHashCode() => Sites.GetHashCode(StringComparison.Ordinal);

    /// <summary>Formats the placement for error messages and the audit log.</summary>
    public override string ToString() => IsForgotten
        ? $"site '{Sites}' was forgotten (removed with `regatta site forget`)"
        : $"site '{Sites}' is limited to the tables {string.Join(',', Tables.Take(MostShown))}{(Tables.Length > MostShown ? ",..." : "")}";
}
