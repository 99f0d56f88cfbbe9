using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Quotas;

/// <summary>The quotas in this node's catalogue. The first caller after a change reads them again. Thread-safe.</summary>
internal sealed class QuotaCache(TableCatalogue catalogue)
{
    private volatile Entry? _entry;

    public QuotaSet Current
    {
        get
        {
            ITableReader reader = catalogue.Group.Reader;
            CataloguePlace place = new(reader.Epoch, reader.Revision);
            return _entry is { } entry && entry.Place == place ? entry.Quotas : Read(reader, place);
        }
    }

    private QuotaSet Read(ITableReader reader, CataloguePlace place)
    {
        try
        {
            using ITableView view = reader.OpenView();
            return (_entry = new Entry(place, QuotaRecords.Read(view))).Quotas;
        }
        catch (ObjectDisposedException) when (_entry is { } former)
        {
            // A snapshot is replacing the catalogue's store, or the node stops.
            return former.Quotas;
        }
    }

    /// <summary>The quotas as of a place in the catalogue's history, or later.</summary>
    private sealed record Entry(CataloguePlace Place, QuotaSet Quotas);
}
