namespace Regatta.Core;

/// <summary>
/// A single version number that covers all storage formats and all messages between nodes. A node rejects data directories, backups, peers
/// and sites that have a different version, so the rest of the code handles only one format.
/// </summary>
public static class FormatVersion
{
    /// <summary>
    /// This build's format version. Increase it whenever you change the layout or meaning of stored data, or of a message between nodes or
    /// sites.
    /// </summary>
    public const int Current = 12;

    /// <summary>Tells the operator what to do with stored data that has a different format version. Appended to error messages.</summary>
    public const string MigrationAdvice =
        "use the build that wrote it; to move the data, run `regatta export` with that build and `regatta import` at a new site";

    /// <summary>Returns an error message if the version differs from <see cref="Current"/>, otherwise null.</summary>
    /// <param name="subject">Names the data or peer being checked, such as "the backup". The message starts with this text.</param>
    /// <param name="version">The subject's format version, or 0 if it did not state one.</param>
    public static string? DescribeMismatch(string subject, int version) => version switch
    {
        Current => null,
        0 => $"{subject} states no format version, but version {Current} is required",
        _ => $"{subject} has the {(version < Current ? "older" : "newer")} format version {version}, but version {Current} is required",
    };
}
