using System.Collections.Immutable;

namespace Regatta.Server.Catalogue;

/// <summary>A rule that restricts which tables the matching sites may replicate. Immutable.</summary>
/// <param name="SitePattern">The sites that the rule applies to: a site name, or a name prefix followed by *.</param>
/// <param name="TablePatterns">
/// The allowed tables, each a name or a name prefix followed by *. Allowing a staged table also allows its draft and rings. Empty if the
/// site was removed with <c>regatta site forget</c>.
/// </param>
internal sealed record Placement(string SitePattern, ImmutableArray<string> TablePatterns)
{
    private const int MaxTablePatterns = 100;

    // Maximum number of table patterns in an error message, which must fit into a header.
    private const int MaxPatternsShown = 10;

    public bool IsSiteForgotten => TablePatterns.IsEmpty;

    /// <summary>The tables that a forgotten site was limited to, if any. They apply again if its name is invited again.</summary>
    public ImmutableArray<string>? FormerTables { get; init; }

    public static bool Matches(string pattern, string name) =>
        pattern.EndsWith('*') ? name.AsSpan().StartsWith(pattern.AsSpan(0, pattern.Length - 1)) : pattern == name;

    public bool Covers(string table) => TablePatterns.Any(pattern => Matches(pattern, StagedTableNames.TableOf(table)));

    public bool Includes(Placement other) => other.TablePatterns.All(Covers);

    public ServerError? CheckAllowed(string table)
    {
        if (Covers(table))
            return null;
        return new ServerError(
            ErrorKind.PermissionDenied,
            $"table '{table[..Math.Min(table.Length, TableName.MaxLength)]}' is not at this site, because {this}; use another site"
            + (IsSiteForgotten ? "" : ", or allow the table with `regatta limit set site-tables` at the leader site"));
    }

    public string? Validate()
    {
        if (SitePattern.Length is 0 or > TableName.MaxLength || SitePattern[..^1].Contains('*', StringComparison.Ordinal)
            || SitePattern.Any(static character => char.IsControl(character) || character is ',' or ':'))
            return "sites must be one site's name, a prefix followed by *, or *";
        if (TablePatterns.Length is 0 or > MaxTablePatterns)
            return $"tables must be 1 to {MaxTablePatterns} names or prefixes";
        return TablePatterns.Where(static pattern => pattern != "*")
            .Select(static pattern => TableName.Validate(pattern.EndsWith('*') ? pattern[..^1] : pattern))
            .FirstOrDefault(static problem => problem is not null);
    }

    public bool Equals(Placement? other) =>
        other is not null && SitePattern == other.SitePattern && TablePatterns.SequenceEqual(other.TablePatterns);

    public override int GetHashCode() => SitePattern.GetHashCode(StringComparison.Ordinal);

    public override string ToString()
    {
        if (IsSiteForgotten)
            return $"site '{SitePattern}' was forgotten (removed with `regatta site forget`)";
        return $"site '{SitePattern.Abbreviate()}' is limited to the tables "
            + string.Join(',', TablePatterns.Take(MaxPatternsShown).Select(RequestText.Abbreviate))
            + (TablePatterns.Length > MaxPatternsShown ? ",..." : "");
    }
}
