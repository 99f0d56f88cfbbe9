namespace Regatta.Cli.Input;

internal static class TypoSuggestions
{
    /// <summary>
    /// Returns the candidate that the user probably meant, or null if there is no good match. The closest candidate matches if its edit
    /// distance is at most <c>max(1, word length / 4)</c>. Failing that, a candidate matches if it is the only one that starts with the
    /// word.
    /// </summary>
    public static string? FindClosest(string word, IEnumerable<string> candidates)
    {
        string[] names = [.. candidates];
        int length = LengthWithoutPrefix(word);
        string? nearest = names.MinBy(candidate => EditDistance(word, candidate));
        if (length < 2 || nearest is null)
            return null;
        if (EditDistance(word, nearest) <= Math.Max(1, length / 4))
            return nearest;
        return names.Where(candidate => candidate.StartsWith(word, StringComparison.Ordinal)).ToArray() is [string match] ? match : null;
    }

    public static string DidYouMean(string word, IEnumerable<string> candidates) =>
        FindClosest(word, candidates) is { } nearest ? $"; did you mean {nearest}?" : "";

    public static bool DiffersByOneLetter(string word, string other) =>
        Math.Abs(word.Length - other.Length) <= 1 && word.FirstOrDefault() == other.FirstOrDefault() && EditDistance(word, other) == 1;

    // The word's length without leading dashes or REGATTA_, which all candidates share.
    private static int LengthWithoutPrefix(string word) =>
        word.TrimStart('-').Length - (word.StartsWith("REGATTA_", StringComparison.Ordinal) ? "REGATTA_".Length : 0);

    private static int EditDistance(string a, string b)
    {
        int[,] edits = new int[a.Length + 1, b.Length + 1];
        for (int i = 0; i <= a.Length; i++)
        {
            for (int j = 0; j <= b.Length; j++)
            {
                if (i == 0 || j == 0)
                {
                    edits[i, j] = i + j;
                    continue;
                }
                int substitutionCost = edits[i - 1, j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1);
                edits[i, j] = Math.Min(substitutionCost, 1 + Math.Min(edits[i - 1, j], edits[i, j - 1]));
                if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
                    edits[i, j] = Math.Min(edits[i, j], edits[i - 2, j - 2] + 1);
            }
        }
        return edits[a.Length, b.Length];
    }
}
