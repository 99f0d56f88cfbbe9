namespace Regatta.Core;

/// <summary>
/// The one version of everything that nodes store or send to each other. A build refuses data directories, backups, nodes and sites of any
/// other version, so no code after that check has to know another format.
/// </summary>
public static class FormatVersion
{
    /// <summary>Raise it when the layout or the meaning of a record, or of a message between nodes or sites, changes.</summary>
    public const int Current = 12;

    /// <summary>The remedy for stored data of another version.</summary>
    public const string HowToMove =
        "use the build that wrote it; to move the data, run `regatta export` with that build and `regatta import` at a new site";

    /// <summary>Says how a version differs from <see cref="Current"/>; null: it does not.</summary>
    /// <param name="subject">What has the version; begins the sentence.</param>
    /// <param name="version">0: it states none.</param>
    public static string? Mismatch(string subject, int version) => version switch
    {
        Current => null,
        0 => $"{subject} states no format version, but version {Current} is required",
        _ => $"{subject} has the {(version < Current ? "older" : "newer")} format version {version}, but version {Current} is required",
    };
}
