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

    /// <summary>The advice in error messages about stored data that has another format version.</summary>
    public const string HowToMove =
        "use the build that wrote it; to move the data, run `regatta export` with that build and `regatta import` at a new site";

    /// <summary>Returns an error message if the version differs from <see cref="Current"/>, otherwise null.</summary>
    /// <param name="subject">The start of the message, which names the data or peer that has the version.</param>
    /// <param name="version">The version found, or 0 if none was stated.</param>
    public static string? Mismatch(string subject, int version) => version switch
    {
        Current => null,
        0 => $"{subject} states no format version, but version {Current} is required",
        _ => $"{subject} has the {(version < Current ? "older" : "newer")} format version {version}, but version {Current} is required",
    };
}
