using Regatta.Storage.Files;

namespace Regatta.Storage.Stores;

/// <summary>
/// An empty file in a table's directory that keeps a restart from hiding damage. It proves nothing: it only makes the next start check
/// every block. So a mark that is lost or left over does no harm, and a table whose files were put back opens again.
/// </summary>
internal static class DamageMark
{
    private const string DamagedFileName = "damaged";
    private const string UnusableFileName = "unusable";

    /// <param name="isUnusable">Whether the damage has stopped the node. It would do so again, so the table must stay closed.</param>
    internal static void Set(string directory, bool isUnusable)
    {
        try
        {
            DurableFile.Replace(Path.Combine(directory, isUnusable ? UnusableFileName : DamagedFileName), []);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // The caller reports the damage itself. After a restart, whatever has found it finds it again.
        }
    }

    internal static void Clear(string directory)
    {
        File.Delete(Path.Combine(directory, DamagedFileName));
        File.Delete(Path.Combine(directory, UnusableFileName));
    }

    /// <summary>Checks a closed table if it is marked.</summary>
    /// <returns>The damage, or null if none is known.</returns>
    /// <exception cref="StorageCorruptionException">The table is damaged, and must stay closed.</exception>
    internal static string? Recheck(string directory)
    {
        bool isUnusable = File.Exists(Path.Combine(directory, UnusableFileName));
        if (!isUnusable && !File.Exists(Path.Combine(directory, DamagedFileName))) return null;
        try
        {
            TableFileVerifier.Verify(directory);
            Clear(directory);
            return null;
        }
        catch (StorageCorruptionException e) when (!isUnusable)
        {
            return e.Message;
        }
    }
}
