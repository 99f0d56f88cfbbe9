using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// A marker file in a table's database directory, which records that this copy has diverged from a Raft leader's. It keeps a node that
/// restarts without a quorum from serving the copy. The marker goes away with the directory when the copy is replaced.
/// </summary>
internal static class DivergedMark
{
    /// <summary>Creates the marker file in the given directory and syncs it.</summary>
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
