using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// A marker file that records that this node's copy of a table has diverged from the Raft leader's. Without it, a node that restarts and
/// finds no quorum could serve the diverged data. The file is in the database directory, so it goes away when the copy is replaced.
/// </summary>
internal static class DivergedMark
{
    /// <summary>Durably marks the database in the given directory as having diverged from the Raft leader's.</summary>
    public static void Set(string state)
    {
        if (!IsIn(state))
            DurableFile.Replace(PathIn(state), []);
    }

    public static bool IsIn(string state) => File.Exists(PathIn(state));

    public static void Clear(string state)
    {
        try
        {
            File.Delete(PathIn(state));
        }
        catch (IOException)
        {
            // The directory is being deleted. A leftover marker is harmless: it only makes the next start wait for a quorum.
        }
    }

    private static string PathIn(string state) => Path.Combine(state, "diverged");
}
