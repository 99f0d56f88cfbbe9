namespace Regatta.Core;

/// <summary>The version of the messages between nodes and between sites. A node refuses peers and sites of another version.</summary>
public static class WireVersion
{
    /// <summary>Raising it ends rolling upgrades. So add fields that older nodes can ignore, or requests that they refuse.</summary>
    public const int Current = 12;

    /// <summary>Returns an error message if the version differs from <see cref="Current"/>, otherwise null.</summary>
    /// <param name="subject">Names the peer, such as "the calling site". The message starts with this text.</param>
    /// <param name="version">0 if the peer has stated none.</param>
    public static string? DescribeMismatch(string subject, int version) => version switch
    {
        Current => null,
        0 => $"{subject} states no wire version, but version {Current} is required",
        _ => $"{subject} has the {(version < Current ? "older" : "newer")} wire version {version}, but version {Current} is required",
    };
}
