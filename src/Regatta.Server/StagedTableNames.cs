namespace Regatta.Server;

/// <summary>A staged table's draft is named <c>TABLE@draft</c>, and each ring table <c>TABLE@RING</c>.</summary>
public static class StagedTableNames
{
    public const string DraftSuffix = "draft";

    private const char Separator = '@';

    public static string DraftOf(string table) => RingOf(table, DraftSuffix);

    public static string RingOf(string table, string ring) => table + Separator + ring;

    /// <summary>Returns the name of the staged table that a draft or ring belongs to. Any other name is returned unchanged.</summary>
    public static string TableOf(string name) =>
        name.IndexOf(Separator, StringComparison.Ordinal) is >= 0 and var index ? name[..index] : name;

    public static bool IsDraftOrRing(string name) => name.Contains(Separator, StringComparison.Ordinal);

    public static bool IsDraft(string name) => IsDraftOrRing(name) && name == DraftOf(TableOf(name));

    public static bool IsRing(string name) => IsDraftOrRing(name) && !IsDraft(name);

    /// <summary>Validates a name like <see cref="TableName.Validate"/>, but also accepts <c>TABLE@draft</c>.</summary>
    public static string? Validate(string name) => TableName.Validate(IsDraft(name) ? TableOf(name) : name);
}
