using System.Globalization;
using System.Runtime.CompilerServices;
using Regatta.Cli.Bulk.Formats;
using Regatta.Cli.Input;

namespace Regatta.Cli.Bulk;

/// <summary>The input of <c>import</c>: text in a named format, which can be gzipped. It can be read only once.</summary>
/// <param name="name">The input's name, for messages.</param>
internal sealed class ImportInput(Stream source, string name, ImportFormat format, RecordColumns columns) : IDisposable
{
    private readonly ReadBuffer _bytes = new(source);

    public string Name => name;

    public ImportFormat Format => format;

    public ImportNotes Notes { get; } = new();

    /// <summary>The size in bytes, or null for a pipe.</summary>
    public long? Length => source.CanSeek ? source.Length : null;

    /// <summary>Thread-safe.</summary>
    public long BytesRead => _bytes.BytesRead;

    /// <summary>Thread-safe.</summary>
    public bool HasEnded => _bytes.HasEnded;

    /// <summary>Names a record's place, as in "prices.csv, line 7".</summary>
    public string Locate(long position) => string.Create(CultureInfo.InvariantCulture, $"{name}, {format.PositionName} {position}");

    /// <exception cref="IOException">The input cannot be read, or is not text. The message names the input.</exception>
    /// <exception cref="InvalidDataException">The next record cannot be found. The message begins with the place.</exception>
    public async IAsyncEnumerable<ParsedRecord> ReadAsync([EnumeratorCancellation] CancellationToken token)
    {
        await _bytes.FillAsync(GunzipStream.Magic.Length, token);
        // No text begins with these bytes.
        await using Stream plain = _bytes.Unread.Span.StartsWith(GunzipStream.Magic) ? new GunzipStream(_bytes, name) : _bytes;
        await using Utf8TextStream utf8 = new(plain, name);
        await using ReadBuffer text = new(utf8);
        await foreach (ParsedRecord record in format.Read(text, columns, Notes, token))
            yield return record;
    }

    public void Dispose()
    {
        _bytes.Dispose();
        source.Dispose();
    }
}
