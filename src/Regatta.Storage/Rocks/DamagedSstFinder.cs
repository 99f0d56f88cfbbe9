using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Finds damaged SST files so that an error message can name them. RocksDB's own message can mislead: it blames the MANIFEST when an SST
/// file's properties are damaged.
/// </summary>
/// <remarks>
/// Hard-links the files into a temporary directory and runs RocksDB's repair there, which moves the damaged ones to <c>lost/</c>.
/// </remarks>
internal static class DamagedSstFinder
{
    // The suffix of the temporary directory for the hard links. Startup deletes directories that end in ".creating", so this one is cleaned
    // up even after a crash.
    private const string LinkDirectorySuffix = ".links.creating";

    /// <summary>
    /// Reads every SST file in <paramref name="directory"/> and returns the names of the damaged ones. Does not modify the directory.
    /// </summary>
    public static string[] Find(string directory)
    {
        string linkDirectory = directory + LinkDirectorySuffix;
        string lostDirectory = Path.Combine(linkDirectory, "lost");
        nint options = rocksdb_options_create();
        try
        {
            Directory.CreateDirectory(linkDirectory);
            foreach (string file in Directory.EnumerateFiles(directory, "*.sst"))
                File.CreateHardLink(Path.Combine(linkDirectory, Path.GetFileName(file)), file);
            rocksdb_repair_db(options, linkDirectory, out nint error);
            if (error != 0) RocksError.TakeMessage(error);
            if (!Directory.Exists(lostDirectory))
                return [];
            return [.. Directory.EnumerateFiles(lostDirectory, "*.sst").Select(Path.GetFileName).Order(StringComparer.Ordinal)!];
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // Ignore the failure: this search only adds detail to another error's message.
            return [];
        }
        finally
        {
            rocksdb_options_destroy(options);
            if (Directory.Exists(linkDirectory)) Directory.Delete(linkDirectory, recursive: true);
        }
    }
}
