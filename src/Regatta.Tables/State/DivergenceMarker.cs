using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// A marker file that records that this node's copy of a table has diverged from the Raft leader's. Without it, a node that restarts and
/// finds no quorum could serve the diverged data. The file is in the database directory, so it goes away when the copy is replaced.
/// </summary>
internal static class DivergenceMarker
{
    public static void Set(string directory)
    {
        if (!ExistsIn(directory))
            DurableFile.Replace(GetPath(directory), []);
    }

    public static bool ExistsIn(string directory) => File.Exists(GetPath(directory));

    public static void Clear(string directory)
    {
        try
        {
            File.Delete(GetPath(directory));
        }
        catch (IOException)
        {
            // The directory is being deleted. A leftover marker is harmless: it only makes the next start wait for a quorum.
        }
    }

    private static string GetPath(string directory) => Path.Combine(directory, "diverged");
}
