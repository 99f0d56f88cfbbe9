namespace Regatta.Cli.Bulk.Formats;

/// <summary>What an import has left out of its input, or doubts. The user gets each as a warning. Not thread-safe.</summary>
internal sealed class ImportNotes
{
    public long TitleRows { get; set; }

    /// <summary>The line of the last row whose key reads like a spreadsheet's total, or 0.</summary>
    public long TotalLine { get; set; }

    public long LeasedKeys { get; set; }

    public long KeysWithFlags { get; set; }

    public long KeysWithoutValue { get; set; }

    public bool IsPartialListing { get; set; }

    public IEnumerable<string> Describe()
    {
        if (TitleRows > 0)
            yield return $"ignoring {Count(TitleRows, "title row")} above the header";
        if (TotalLine > 0)
            yield return $"line {TotalLine} looks like a total, but counts as a record; if it is none, delete the line and its key";
        if (LeasedKeys > 0)
            yield return $"ignoring {Count(LeasedKeys, "key")} with a lease or a TTL, which would never expire here";
        if (KeysWithFlags > 0)
            yield return $"ignoring Consul's flags of {Count(KeysWithFlags, "key")}";
        if (KeysWithoutValue > 0)
            yield return $"using an empty value for {Count(KeysWithoutValue, "key")}; check that the dump was made without --keys-only";
        if (IsPartialListing)
            yield return "the input says that its source has more keys; check that it was made without --limit";
    }

    private static string Count(long count, string noun) => count == 1 ? $"1 {noun}" : $"{count} {noun}s";
}
