using System.Text;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// Detects whether a data directory is a copy, such as a restored backup. A copy might lack writes that the node has acknowledged.
/// </summary>
/// <remarks>
/// A marker file named <c>place</c> stores its own identity (<see cref="FileSystem.GetFileIdentity"/>), which no longer matches once it is
/// copied. A volume snapshot keeps that identity, so only the node's peers can notice one. The node then overwrites the marker.
/// </remarks>
internal static class DirectoryCopyDetector
{
    private const string FileName = "place";
    private const string RolledBackMarker = "rolled back";

    /// <summary>Returns false if there is no way to tell, for example because the marker file is missing.</summary>
    public static bool IsCopy(string root)
    {
        string file = Path.Combine(root, FileName);
        if (!File.Exists(file))
            return false;
        if (IsRolledBack(root))
            return true;
        if (FileSystem.GetFileIdentity(file) is not { } fileId)
            return false;

        string storedId = File.ReadAllText(file).Trim();
        return storedId.Length > 0 && storedId != fileId;
    }

    public static bool IsRolledBack(string root)
    {
        string file = Path.Combine(root, FileName);
        return File.Exists(file) && File.ReadAllText(file).Trim() == RolledBackMarker;
    }

    /// <summary>Durable when it returns.</summary>
    public static void MarkAsRolledBack(string root) =>
        DurableFile.Replace(Path.Combine(root, FileName), Encoding.ASCII.GetBytes(RolledBackMarker + "\n"));

    /// <summary>Durably writes the marker file, so that this directory counts as the original and later copies can be detected.</summary>
    public static void MarkAsOriginal(string root)
    {
        string file = Path.Combine(root, FileName);
        string tempPath = file + ".tmp";
        // A leftover can have come with a copy of the directory, and the marker needs a new identity.
        File.Delete(tempPath);
        FileStream stream = new(tempPath, FileMode.CreateNew, FileAccess.Write, FileShare.Read, bufferSize: 0);
        using FileReplacement marker = new(file, stream);
        marker.Stream.Write(Encoding.ASCII.GetBytes((FileSystem.GetFileIdentity(tempPath) ?? "") + "\n"));
        marker.Commit();
    }
}
