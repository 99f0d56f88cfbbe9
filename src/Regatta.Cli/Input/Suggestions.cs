namespace Regatta.Cli.Input;

/// <summary>Suggests corrections for mistyped names.</summary>
internal static class Suggestions
{
    /// <summary>
    /// Returns the candidate that the user probably meant, or null if there is no good match. The closest candidate matches if its edit
    /// distance is at most <c>max(1, word length / 4)</c>. Failing that, a candidate matches if it is the only one that starts with the
    /// word.
    /// </summary>
    public static string? Of(string word, IEnumerable<string> candidates)
    {
        string[] all = [.. candidates];
        int letters = Letters(word);
        string? nearest = all.MinBy(candidate => Distance(word, candidate));
        if (letters < 2 || nearest is null)
            return null;
        if (Distance(word, nearest) <= Math.Max(1, letters / 4))
            return nearest;
        return all.Where(candidate => candidate.StartsWith(word, StringComparison.Ordinal)).ToArray() is [string only] ? only : null;
    }

    /// <summary>Returns "; did you mean X?" to append to an error message, or an empty string if no candidate is close.</summary>
    public static string Question(string word, IEnumerable<string> candidates) =>
        Of(word, candidates) is { } nearest ? $"; did you mean {nearest}?" : "";

    // The word's length without leading dashes or REGATTA_, which all candidates share.
    private static int Letters(string word) =>
        word.TrimStart('-').Length - (word.StartsWith("REGATTA_", StringComparison.Ordinal) ? "REGATTA_".Length : 0);

    private static int Distance(string a, string b)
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
                int replaced = edits[i - 1, j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1);
                edits[i, j] = Math.Min(replaced, 1 + Math.Min(edits[i - 1, j], edits[i, j - 1]));
                if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
                    edits[i, j] = Math.Min(edits[i, j], edits[i - 2, j - 2] + 1);
            }
        }
        return edits[a.Length, b.Length];
    }
}
