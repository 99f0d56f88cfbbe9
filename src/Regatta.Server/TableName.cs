using System.Buffers;
using System.Text;
using Regatta.Replication.Pull;
using Regatta.Security;

namespace Regatta.Server;

/// <summary>
/// A name has 1 to 128 characters from <c>A-Z a-z 0-9 . _ -</c>, and starts with a letter or digit. Such names need no escaping in metrics,
/// file names, URLs or key prefixes. They never contain a slash, which is the separator in catalogue keys. A table that comes from
/// Go Regatta can have other names: see <see cref="ValidateCopy"/>.
/// </summary>
public static class TableName
{
    public const int MaxLength = 128;

    public const string RuleDescription = "1 to 128 characters of A-Z, a-z, 0-9, '.', '_' and '-', the first one a letter or a digit";

    private static readonly SearchValues<char> AllowedCharacters = SearchValues.Create(
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-");

    public static string? Validate(string name)
    {
        if (name.Length > MaxLength)
            return $"table name must be {RuleDescription}; it has {name.Length} characters";
        int invalidIndex = name.AsSpan().IndexOfAnyExcept(AllowedCharacters);
        if (invalidIndex >= 0)
            return $"table name must be {RuleDescription}; character {invalidIndex + 1} is {DescribeCharacter(name, invalidIndex)}";
        return name.Length == 0 || !char.IsAsciiLetterOrDigit(name[0]) ? $"table name must be {RuleDescription}" : null;
    }

    /// <summary>
    /// Validates the name of a table that was created elsewhere, and is replicated or restored. Go Regatta has no rule for names, so this
    /// refuses only those that have a meaning here, or are unsafe in paths and on terminals.
    /// </summary>
    /// <returns>Null if the name is valid. Otherwise the error of <see cref="Validate"/>.</returns>
    public static string? ValidateCopy(string name)
    {
        bool isReserved = name is "" or "." or ".." or LeaderSiteTables.CatalogueTableName;
        bool hasSeparator = name.AsSpan().ContainsAny('/', '\\', '@');
        if (isReserved || hasSeparator)
            return Validate(name);
        bool isTooLong = Encoding.UTF8.GetByteCount(name) > MaxLength;
        bool isUnprintable = UntrustedText.SanitizeLine(name) != name;
        return isTooLong || isUnprintable ? Validate(name) : null;
    }

    // Show unprintable characters as code points, because the message goes to terminals and logs.
    private static string DescribeCharacter(string name, int index)
    {
        if (name[index] is > ' ' and <= '~')
            return $"'{name[index]}'";
        if (Rune.TryGetRuneAt(name, index, out Rune rune))
            return $"U+{rune.Value:X4}";
        return "not text";
    }
}
